// The two sites of a stretched cluster, and what the loss of each would cost now.
import type { SiteHealth, SiteReport, WitnessHealth } from "../api/schema";
import { Badge, StateBadge } from "../components/indicators";
import { Card, Facts } from "../components/layout";
import { type Column, Table } from "../components/table";
import { bytes, latency, sentence } from "../format";

const COLUMNS: Column<SiteHealth>[] = [
  {
    title: "Site",
    cell: ({ name, preferred }) => (
      <span>
        <bdi>{name}</bdi> {preferred && <Badge>Preferred</Badge>}
      </span>
    ),
  },
  {
    title: "State",
    cell: ({ state }) => (state === "behind" ? <Badge tone="warning">Behind</Badge> : <StateBadge state={state} />),
  },
  { title: "OSDs up", kind: "number", cell: (site) => `${site.osds_up} of ${site.osds}` },
  { title: "Voters up", kind: "number", cell: (site) => `${site.voters_up} of ${site.voters}` },
  { title: "Raw capacity", kind: "number", cell: (site) => bytes(site.capacity) },
  { title: "Without this site", kind: "text", cell: (site) => sentence(site.if_lost.summary) },
];

function describe({ node, host, up, votes }: WitnessHealth) {
  return `${host || node}: ${up ? "up" : "down"}${votes ? "" : ", not voting"}`;
}

const roundTrip = (micros?: number | null) => (micros ? latency(micros / 1000) : null);

export function SitesPanel({ report }: { report: SiteReport }) {
  const { sites, witnesses, pools } = report;
  const needed = sites.filter((site) => !site.if_lost.survives);
  const verdict =
    needed.length === 0 ? (
      <Badge tone="ok">Either site can fail</Badge>
    ) : (
      <Badge tone="warning">Depends on {needed.map((site) => site.name).join(" and ")}</Badge>
    );
  return (
    <Card title="Sites" actions={sites.length > 0 && verdict}>
      <Table label="Sites" rows={sites} rowKey={(site) => site.name} columns={COLUMNS} />
      <Facts
        of={{
          "Stretched pools":
            pools.map(({ name, copies_per_site: copies }) => `${name} (${copies}+${copies})`).join(", ") || "None",
          Witness: witnesses.map(describe).join("; ") || "None",
          "Round trip between sites": roundTrip(report.round_trip_micros),
          "Round trip to witness": roundTrip(report.witness_round_trip_micros),
        }}
      />
    </Card>
  );
}
