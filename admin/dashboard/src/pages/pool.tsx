// One pool, with everything that can be done to it.
import { hasCode } from "../api/client";
import { usePoll } from "../api/poll";
import type { PoolDetail, PoolOsd } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Badge, Notice, StateBadge, UsageBar } from "../components/indicators";
import { Card, Facts, Page } from "../components/layout";
import { Empty, Loaded } from "../components/states";
import { Table } from "../components/table";
import { DeletePoolDialog, PoolSettingsDialog, RenamePoolDialog } from "../dialogs/pool";
import { PlacementDialog } from "../dialogs/pool-placement";
import { ScrubDialog } from "../dialogs/scrub";
import { bytes, count, duration, forecast, NONE, number, words } from "../format";
import { PoolSpace } from "../panels/pool-space";
import { useSession } from "../state/authentication";

function Placement({ detail }: { detail: PoolDetail }) {
  const { change_cluster } = useSession();
  const { pool, pg_target, pgs_unsettled, erasure_code } = detail;
  return (
    <Card
      title="Placement"
      actions={
        change_cluster && (
          <DialogButton class="small" dialog={<PlacementDialog detail={detail} />}>
            Change placement
          </DialogButton>
        )
      }
    >
      <Facts
        of={{
          Redundancy: pool.redundancy,
          "Writes need": erasure_code ? count(detail.min_size, "shard") : count(detail.min_size, "copy", "copies"),
          "Failure domain": (
            <>
              {pool.failure_domain === "osd" ? "OSD" : words(pool.failure_domain)}{" "}
              {!detail.failure_domain_met && <Badge tone="warning">Not met</Badge>}
            </>
          ),
          "Device class": detail.class ?? "Any",
          Zone: detail.sites.join(" and ") || (detail.zone ?? "Any"),
          PGs: `${number(pool.pgs)}, ${pg_target > pool.pgs ? `growing to ${number(pg_target)}` : detail.pgs_fixed ? "fixed" : "automatic"}`,
        }}
      />
      {pgs_unsettled > 0 && (
        <Notice tone="info">
          {number(pgs_unsettled)} of {count(pool.pgs, "PG")} have a copy that is moving, out of date or missing.
        </Notice>
      )}
    </Card>
  );
}

function Settings({ detail: { pool } }: { detail: PoolDetail }) {
  const { change_cluster } = useSession();
  return (
    <Card
      title="Settings"
      actions={
        change_cluster && (
          <DialogButton class="small" dialog={<PoolSettingsDialog pool={pool} />}>
            Change settings
          </DialogButton>
        )
      }
    >
      <Facts
        of={{
          "Bin retention": pool.retention > 0 ? duration(pool.retention) : "Off",
          "Over-commit limit": pool.over_commit === null ? "None" : `${pool.over_commit} × capacity`,
          "New volumes": pool.encrypt ? "Encrypted" : "Encrypted on request",
        }}
      />
    </Card>
  );
}

function usage({ id, used, total }: PoolOsd) {
  if (used === null || total === null) return NONE;
  return (
    <>
      <small>
        {bytes(used)} of {bytes(total)}
      </small>
      <UsageBar label={`Used space of osd.${id}`} value={used} total={total} />
    </>
  );
}

function Osds({ detail: { osds, limited_by } }: { detail: PoolDetail }) {
  return (
    <Card
      title="OSDs"
      subtitle={limited_by !== null && `The pool is full as soon as one OSD is. That will be osd.${limited_by}.`}
    >
      <Table
        label="OSDs of the pool"
        rows={osds}
        rowKey={({ id }) => id}
        columns={[
          { title: "OSD", cell: ({ id }) => <a href={`#/osds/${id}`}>osd.{id}</a> },
          { title: "Host", cell: ({ host }) => <a href={`#/hosts/${encodeURIComponent(host)}`}>{host}</a> },
          { title: "State", cell: ({ up }) => <StateBadge state={up ? "up" : "down"} /> },
          { title: "Used by all pools", kind: "text", cell: usage },
          { title: "PG copies", kind: "number", cell: ({ copies }) => number(copies) },
        ]}
      />
    </Card>
  );
}

export function PoolPage({ encodedName }: { encodedName: string }) {
  const { change_cluster } = useSession();
  const resource = usePoll<PoolDetail>(`/pools/${encodedName}`);
  const { data, error } = resource;
  if (hasCode(error, "not_found")) {
    return (
      <Page title="Pool not found">
        <Empty icon="pool" title="There is no such pool">
          It may have been deleted or renamed. <a href="#/pools">Show all pools</a>
        </Empty>
      </Page>
    );
  }
  const actions = data && change_cluster && (
    <>
      <DialogButton dialog={<ScrubDialog pool={data.pool.name} />}>Scrub</DialogButton>
      <DialogButton dialog={<RenamePoolDialog pool={data.pool} />}>Rename</DialogButton>
      <DialogButton class="danger" dialog={<DeletePoolDialog detail={data} />}>
        Delete pool
      </DialogButton>
    </>
  );
  return (
    <Page
      title={data?.pool.name ?? "Pool"}
      subtitle={
        data && (
          <>
            <StateBadge state={data.pool.state} /> {data.placement}
          </>
        )
      }
      actions={actions}
    >
      <Loaded from={resource}>
        {(detail) => (
          <>
            <div class="columns">
              <Card title="Space" actions={<Badge>{forecast(detail.pool.full_in_days)}</Badge>}>
                <PoolSpace pool={detail.pool} />
              </Card>
              <Card title="Raw space by use">
                <Facts
                  of={{
                    "Live data": bytes(detail.live),
                    Snapshots: bytes(detail.snapshots),
                    "Read by clones": bytes(detail.shared),
                    "Being deleted": bytes(detail.garbage),
                    Reserved: bytes(detail.pool.reserved),
                  }}
                />
              </Card>
            </div>
            <div class="columns">
              <Placement detail={detail} />
              <Settings detail={detail} />
            </div>
            <Osds detail={detail} />
          </>
        )}
      </Loaded>
    </Page>
  );
}
