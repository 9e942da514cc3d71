// The map of zones, racks, hosts and disks.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { usePoll } from "../api/poll";
import type { Daemon, Host, Topology } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Badge, StateBadge } from "../components/indicators";
import { Card, Page } from "../components/layout";
import { Empty, Loaded } from "../components/states";
import { type Column, Table } from "../components/table";
import { InviteHostDialog } from "../dialogs/invite-host";
import { capitalize, count } from "../format";
import { daemonKind, HostLink, HostPanel } from "../panels/host";
import { OtherHosts } from "../panels/other-hosts";
import { useSession } from "../state/authentication";

const DAEMON_COLUMNS: Column<Daemon>[] = [
  {
    title: "Name",
    kind: "text",
    cell: ({ name, leader }) => (
      <>
        {name} {leader && <Badge tone="info">Leader</Badge>}
      </>
    ),
  },
  { title: "Service", cell: ({ kind }) => daemonKind(kind) },
  { title: "Host", cell: ({ host }) => <HostLink name={host} /> },
  { title: "State", cell: ({ up }) => <StateBadge state={up ? "up" : "down"} /> },
];

/** Draws a box around each zone or rack, unless no host has one. */
function Domains({
  level,
  hosts,
  children,
}: {
  level: "zone" | "rack";
  hosts: Host[];
  children: (members: Host[]) => ComponentChildren;
}) {
  const names = [...new Set(hosts.map((host) => host[level]))].sort((a, b) =>
    a.localeCompare(b, "en", { numeric: true }),
  );
  if (names.every((name) => name === "")) return <>{children(hosts)}</>;
  return (
    <div class={`${level}s`}>
      {names.map((name) => {
        const members = hosts.filter((host) => host[level] === name);
        const osds = members.flatMap((host) => host.osds);
        const label = name ? `${capitalize(level)} ${name}` : `No ${level}`;
        return (
          <div key={name} class={`stack tight ${level}`} role="group" aria-label={label}>
            <p class="row">
              <strong>{label}</strong>
              <small>
                {osds.filter((osd) => osd.up).length} of {count(osds.length, "OSD")} up
              </small>
            </p>
            {children(members)}
          </div>
        );
      })}
    </div>
  );
}

function HostMap({ topology: { hosts, daemons }, onlyProblems }: { topology: Topology; onlyProblems: boolean }) {
  const daemonsOf = (host: Host) => daemons.filter((daemon) => daemon.host === host.name);
  const hasProblem = (host: Host) =>
    host.osds.some((osd) => !osd.up || osd.problem !== null) || daemonsOf(host).some((daemon) => !daemon.up);
  const shown = onlyProblems ? hosts.filter(hasProblem) : hosts;
  if (hosts.length === 0)
    return (
      <Empty icon="hosts" title="No disks">
        Open a host's page to add one.
      </Empty>
    );
  if (shown.length === 0)
    return (
      <Empty icon="ok" title="No host has a problem">
        All disks and services are up.
      </Empty>
    );
  const panels = (members: Host[]) => (
    <div class="hosts">
      {members.map((host) => (
        <HostPanel key={host.name} host={host} daemons={daemonsOf(host)} />
      ))}
    </div>
  );
  return (
    <Domains level="zone" hosts={shown}>
      {(zone) => (
        <Domains level="rack" hosts={zone}>
          {panels}
        </Domains>
      )}
    </Domains>
  );
}

export function HostsPage() {
  const resource = usePoll<Topology>("/topology", 1);
  const [onlyProblems, setOnlyProblems] = useState(false);
  const { change_cluster } = useSession();
  const actions = (
    <>
      <div class="segments" role="group" aria-label="Hosts to show">
        <button aria-pressed={!onlyProblems} onClick={() => setOnlyProblems(false)}>
          All
        </button>
        <button aria-pressed={onlyProblems} onClick={() => setOnlyProblems(true)}>
          With problems
        </button>
      </div>
      {change_cluster && (
        <DialogButton class="primary" dialog={<InviteHostDialog />}>
          Invite host
        </DialogButton>
      )}
    </>
  );
  return (
    <Page title="Hosts and disks" actions={actions}>
      <Loaded from={resource}>
        {(topology) => (
          <>
            <HostMap topology={topology} onlyProblems={onlyProblems} />
            <OtherHosts mapped={topology.hosts} />
            <Card title="Services">
              <Table label="Services" rows={topology.daemons} columns={DAEMON_COLUMNS} />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}
