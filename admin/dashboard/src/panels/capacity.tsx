// The space of the cluster, and the quotas of a project.
import { usePoll } from "../api/poll";
import type { Capacity, History, Pool, Quota } from "../api/schema";
import { Chart } from "../components/chart";
import { Badge, UsageBar } from "../components/indicators";
import { Card, Facts } from "../components/layout";
import { Loaded } from "../components/states";
import { bytes, forecast, GIB, number, percent } from "../format";
import { poolHref } from "../state/route";
import { UsableBar } from "./pool-space";

const POOLS_SHOWN = 4;

export function UsableSpacePanel() {
  const pools = usePoll<Pool[]>("/pools", 5);
  const freeShare = ({ available, usable }: Pool) => (available ?? 0) / (usable || 1);
  const fullest = (all: Pool[]) => all.toSorted((a, b) => freeShare(a) - freeShare(b)).slice(0, POOLS_SHOWN);
  return (
    <Card
      title="Usable space"
      subtitle="Without replicas and parity, fullest pool first"
      actions={<a href="#/pools">All pools</a>}
    >
      <Loaded from={pools}>
        {(all) =>
          all.length === 0 ? (
            <p>There is no pool yet.</p>
          ) : (
            fullest(all).map((pool) => (
              <div class="stack tight" key={pool.name}>
                <div class="heading">
                  <div class="row">
                    <a href={poolHref(pool.name)}>{pool.name}</a>
                    <small>{pool.redundancy}</small>
                  </div>
                  <span>
                    {bytes(pool.stored)} stored
                    {pool.available !== null && (
                      <>
                        , <strong>{bytes(pool.available)} free</strong>
                      </>
                    )}
                  </span>
                </div>
                <UsableBar pool={pool} />
              </div>
            ))
          )
        }
      </Loaded>
    </Card>
  );
}

export function CapacityPanel({ capacity }: { capacity: Capacity }) {
  const { total, used, reserved, available, provisioned, growth_per_day, full_in_days } = capacity;
  return (
    <Card
      title="Capacity"
      subtitle="Raw space of the OSDs that are up"
      actions={<Badge>{forecast(full_in_days)}</Badge>}
    >
      <p class="figure">
        {bytes(used)}{" "}
        <small>
          of {bytes(total)} used ({percent(used, total)})
        </small>
      </p>
      <UsageBar label="Used space" value={used} reserved={reserved} total={total} />
      <Facts
        of={{
          Available: bytes(available),
          Reserved: bytes(reserved),
          Provisioned: bytes(provisioned),
          "Daily growth": bytes(growth_per_day),
        }}
      />
    </Card>
  );
}

export function CapacityHistoryPanel() {
  const history = usePoll<History>("/history?range=7d", 60);
  return (
    <Card title="Growth">
      <Loaded from={history}>
        {({ time, used }) => (
          <Chart
            title="Raw space in the last 7 days, including OSD logs and indexes"
            unit="bytes"
            times={time}
            series={[{ label: "Used", values: used, now: used.findLast((value) => value !== null) ?? null }]}
          />
        )}
      </Loaded>
    </Card>
  );
}

const QUOTA_LABELS: Partial<Record<string, string>> = {
  volumes: "Volumes",
  snapshots: "Snapshots",
  gigabytes: "Space",
  backups: "Backups",
  backup_gigabytes: "Backup space",
};

export function QuotaTiles({ quotas }: { quotas: Quota[] }) {
  return (
    <section class="tiles" aria-label="Quotas">
      {quotas.map(({ resource, used, limit }) => {
        const label = QUOTA_LABELS[resource] ?? resource;
        const show = (value: number) => (resource.endsWith("gigabytes") ? bytes(value * GIB) : number(value));
        return (
          <div class="tile" key={resource}>
            <span class="muted">{label}</span>
            <span class="figure">
              {show(used)} <small>{limit === null ? "no limit" : `of ${show(limit)}`}</small>
            </span>
            {limit !== null && <UsageBar label={label} value={used} total={limit} />}
          </div>
        );
      })}
    </section>
  );
}
