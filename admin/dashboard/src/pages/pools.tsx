// Each pool's redundancy, space and forecast.
import { usePoll } from "../api/poll";
import type { Pool } from "../api/schema";
import { Badge, StateBadge, UsageBar } from "../components/indicators";
import { Card, Facts, Page } from "../components/layout";
import { Empty, Loaded } from "../components/states";
import { bytes, count, duration, forecast, number, percent } from "../format";
import { CapacityHistoryPanel } from "../panels/capacity";

function PoolCard({ pool }: { pool: Pool }) {
  return (
    <Card
      title={pool.name}
      subtitle={`${pool.redundancy} · failure domain: ${pool.failure_domain}`}
      actions={
        <>
          <Badge>{forecast(pool.full_in_days)}</Badge>
          <StateBadge state={pool.state} />
        </>
      }
    >
      <p class="figure">
        {bytes(pool.used)}{" "}
        <small>
          of {bytes(pool.capacity)} used ({percent(pool.used, pool.capacity)})
        </small>
      </p>
      <UsageBar label="Used space" value={pool.used} reserved={pool.reserved} total={pool.capacity} />
      <Facts
        of={{
          "Can lose":
            pool.failures_to_spare > 0 ? (
              count(pool.failures_to_spare, "OSD")
            ) : (
              <Badge tone="error">No more OSDs</Badge>
            ),
          "Can still store": bytes(pool.available),
          Contents: <a href={`#/volumes?pool=${encodeURIComponent(pool.name)}`}>{count(pool.volumes, "volume")}</a>,
          Provisioned: bytes(pool.provisioned),
          Reserved: bytes(pool.reserved),
          PGs: number(pool.pgs),
          "Bin retention": pool.retention > 0 ? duration(pool.retention) : "Off",
        }}
      />
    </Card>
  );
}

export function PoolsPage() {
  const resource = usePoll<Pool[]>("/pools");
  return (
    <Page
      title="Pools"
      subtitle="Sizes include replicas and parity, except what a pool can still store. Pools on the same OSDs share their capacity."
    >
      <Loaded from={resource}>
        {(pools) =>
          pools.length === 0 ? (
            <Empty icon="pool" title="No pools">
              Create one with <code>ashlar pool create</code>.
            </Empty>
          ) : (
            <div class="columns">
              {pools.map((pool) => (
                <PoolCard key={pool.name} pool={pool} />
              ))}
            </div>
          )
        }
      </Loaded>
      <CapacityHistoryPanel />
    </Page>
  );
}
