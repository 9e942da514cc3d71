// One host: its OSDs, disks, services, history and events.
import { hostPath } from "../api/hosts";
import { usePoll } from "../api/poll";
import type { DaemonDetail, HostDetail, Osd } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Notice, StateBadge } from "../components/indicators";
import { Card, Facts, Page } from "../components/layout";
import { Loaded } from "../components/states";
import { type Column, Table } from "../components/table";
import { RemoveHostDialog } from "../dialogs/remove-host";
import { bytes, count, latency, NONE, number, time } from "../format";
import { EventList } from "../panels/events";
import { ProblemCard } from "../panels/health";
import { MaintenanceButton, OsdLink, OsdState, roleList } from "../panels/host";
import { HostDisksPanel } from "../panels/host-disks";
import { PerformancePanel } from "../panels/performance";
import { totalIops } from "../panels/volume-columns";
import { useSession } from "../state/authentication";

const OSD_COLUMNS: Column<Osd>[] = [
  { title: "OSD", cell: ({ id }) => <OsdLink id={id} /> },
  { title: "State", cell: (osd) => <OsdState osd={osd} /> },
  { title: "Class", cell: (osd) => osd.class ?? NONE },
  { title: "Used", kind: "number", cell: ({ used, size }) => `${bytes(used)} of ${bytes(size)}` },
  { title: "Cache", kind: "number", cell: ({ cache }) => bytes(cache?.size ?? null) },
  { title: "PGs", kind: "number", cell: ({ pgs }) => number(pgs) },
  { title: "IOPS", kind: "number", cell: ({ load }) => number(totalIops(load)) },
  { title: "Read latency", kind: "number", cell: ({ load }) => latency(load.read_latency_ms) },
  { title: "Write latency", kind: "number", cell: ({ load }) => latency(load.write_latency_ms) },
  { title: "Errors", kind: "number", cell: ({ media_errors }) => number(media_errors) },
];

const SERVICE_COLUMNS: Column<DaemonDetail>[] = [
  { title: "Service", kind: "text", cell: ({ id }) => id },
  { title: "State", cell: ({ state }) => <StateBadge state={state} /> },
  { title: "Since", cell: ({ since }) => time(since) },
  { title: "Address", cell: ({ address }) => address || NONE },
  { title: "Version", cell: ({ version }) => version || NONE },
  { title: "Clock offset", kind: "number", cell: ({ clock_offset_ms: ms }) => (ms === null ? NONE : `${ms} ms`) },
];

function HostView({ detail: { member, host, services, load, problems, agent } }: { detail: HostDetail }) {
  const { change_cluster } = useSession();
  const { name, osds } = host;
  const sum = (part: (osd: Osd) => number) => osds.reduce((total, osd) => total + part(osd), 0);
  const hasOsds = osds.length > 0;
  const isLeaving = hasOsds && osds.every(({ placement }) => placement !== "in");
  const isDrained = hasOsds && osds.every(({ placement }) => placement === "out");
  const takesDisks = member.state === "joined" && (!member.roles || member.roles.split(",").includes("osd"));
  const actions = change_cluster && (
    <>
      <MaintenanceButton host={host} />
      <DialogButton class="danger" dialog={<RemoveHostDialog host={name} />}>
        Remove host
      </DialogButton>
    </>
  );
  return (
    <Page title={name} subtitle="Host" actions={actions}>
      {problems.map((problem) => (
        <ProblemCard key={problem.code + problem.subject} problem={problem} live />
      ))}
      {host.maintenance_until !== null && (
        <Notice tone="warning">In maintenance until {time(host.maintenance_until)}.</Notice>
      )}
      {isLeaving && (
        <Notice tone="info" role="status">
          {isDrained ? (
            "This host holds no data. “Remove host” takes it out of the cluster."
          ) : (
            <>
              The data of this host is <a href="#/jobs">moving to other hosts</a>. Afterwards, “Remove host” takes it
              out of the cluster.
            </>
          )}{" "}
          To keep the host, mark its OSDs in.
        </Notice>
      )}
      <Card title="Summary">
        <Facts
          of={{
            Membership: <StateBadge state={member.state} />,
            Roles: member.roles ? roleList(member.roles) : null,
            Zone: host.zone || null,
            Rack: host.rack || null,
            Up: `${sum((osd) => Number(osd.up))} of ${count(osds.length, "OSD")}`,
            "Raw space used": hasOsds
              ? `${bytes(sum((osd) => osd.used ?? 0))} of ${bytes(sum((osd) => osd.size))}`
              : null,
          }}
        />
        <Table label="OSDs" rows={osds} rowKey={({ id }) => id} columns={OSD_COLUMNS} />
      </Card>
      {takesDisks && <HostDisksPanel host={name} report={agent} />}
      {hasOsds && <PerformancePanel path={`${hostPath(name)}/history`} load={load} withSpace />}
      {services.length > 0 && (
        <Card title="Services">
          <Table label="Services" rows={services} columns={SERVICE_COLUMNS} />
        </Card>
      )}
      <h2>Events</h2>
      <EventList
        filter={{ subject: [name, ...services.map(({ id }) => id), ...osds.map(({ id }) => `osd.${id}`)].join(",") }}
      />
    </Page>
  );
}

export function HostPage({ encodedId }: { encodedId: string }) {
  const resource = usePoll<HostDetail>(`/hosts/${encodedId}`);
  const content = <Loaded from={resource}>{(detail) => <HostView detail={detail} />}</Loaded>;
  return resource.data ? content : <Page title="Host">{content}</Page>;
}
