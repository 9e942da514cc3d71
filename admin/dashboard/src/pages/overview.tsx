// The first page: the state of the cluster or, for a tenant, of the project.
import type { Resource } from "../api/poll";
import type { Cluster, Count, Overview, Volume } from "../api/schema";
import { Card, Page } from "../components/layout";
import { Empty, Loaded } from "../components/states";
import { Table } from "../components/table";
import { count, number, time } from "../format";
import { CapacityPanel, QuotaTiles, UsableSpacePanel } from "../panels/capacity";
import { HealthPanel } from "../panels/health";
import { PerformancePanel } from "../panels/performance";
import { SitesPanel } from "../panels/sites";
import { LOAD_COLUMNS, NAME_COLUMN } from "../panels/volume-columns";

interface TileProps {
  label: string;
  href: string;
  value: number;
  note: string;
  warn?: boolean;
}

function Tile({ label, href, value, note, warn }: TileProps) {
  return (
    <a class="tile" href={href} data-tone={warn ? "warning" : undefined}>
      <span class="muted">{label}</span>
      <span class="figure">
        {number(value)} <small>{note}</small>
      </span>
    </a>
  );
}

function UpTile({ label, of: { up, total } }: { label: string; of: Count }) {
  return <Tile label={label} href="#/hosts" value={up} note={`of ${number(total)} up`} warn={up < total} />;
}

function ClusterTiles({ cluster, volumes }: { cluster: Cluster; volumes: number }) {
  const { active, total } = cluster.pgs;
  return (
    <div class="tiles">
      <UpTile label="Hosts" of={cluster.hosts} />
      <UpTile label="OSDs" of={cluster.osds} />
      <UpTile label="Metadata nodes" of={cluster.metadata_nodes} />
      <UpTile label="Gateways" of={cluster.gateways} />
      <Tile label="PGs in sync" href="#/pools" value={active} note={`of ${number(total)}`} warn={active < total} />
      <Tile
        label="Volumes"
        href="#/volumes"
        value={volumes}
        note={cluster.jobs > 0 ? count(cluster.jobs, "job") : ""}
      />
    </div>
  );
}

function BusiestVolumes({ volumes }: { volumes: Volume[] }) {
  return (
    <Card title="Busiest volumes" actions={<a href="#/volumes">All volumes</a>}>
      <Table
        label="Busiest volumes"
        rows={volumes}
        rowKey={(volume) => volume.id}
        columns={[NAME_COLUMN, ...LOAD_COLUMNS]}
        empty={
          <Empty icon="volume" title="No I/O">
            Volumes appear here while clients use them.
          </Empty>
        }
      />
    </Card>
  );
}

export function OverviewPage({ overview }: { overview: Resource<Overview> }) {
  const live = overview.data?.stale_since === null && overview.error === undefined;
  return (
    <Page title="Overview">
      <Loaded from={overview}>
        {({ cluster, volumes, quotas, load, busiest, stale_since, now }) => (
          <>
            {cluster && <HealthPanel health={cluster.health} live={live} />}
            {!live && <h2>Last known state, from {time(stale_since ?? now)}</h2>}
            {cluster ? <ClusterTiles cluster={cluster} volumes={volumes} /> : <QuotaTiles quotas={quotas} />}
            {cluster && (
              <div class="columns">
                <UsableSpacePanel />
                <CapacityPanel capacity={cluster.capacity} />
              </div>
            )}
            {cluster?.health.sites && <SitesPanel report={cluster.health.sites} />}
            <PerformancePanel path="/history" load={load} />
            <BusiestVolumes volumes={busiest} />
          </>
        )}
      </Loaded>
    </Page>
  );
}
