// One OSD: its device, errors, cache, latency, history and events.
import { osdPath } from "../api/hosts";
import { usePoll } from "../api/poll";
import type { OsdCache, OsdDetail, Stage } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Badge, Notice, UsageBar } from "../components/indicators";
import { Card, Facts, Page } from "../components/layout";
import { Loaded } from "../components/states";
import { Table } from "../components/table";
import { RemoveOsdDialog, ReplaceDiskDialog } from "../dialogs/disk";
import { ScrubDialog } from "../dialogs/scrub";
import { bytes, NONE, number, time } from "../format";
import { EventList } from "../panels/events";
import { ProblemCard } from "../panels/health";
import { DrainButton, HostLink, OsdState } from "../panels/host";
import { DISK_COLUMNS } from "../panels/host-disks";
import { Stages } from "../panels/latency";
import { PerformancePanel } from "../panels/performance";
import { useSession } from "../state/authentication";

const percentage = (value: number | null) => (value === null ? NONE : `${number(value)}%`);
const errors = (count: number) => (count > 0 ? <Badge tone="error">{number(count)}</Badge> : "0");

function Smart({ passed }: { passed: boolean | null }) {
  if (passed === null) return <Badge>No result</Badge>;
  return passed ? <Badge tone="ok">Passed</Badge> : <Badge tone="error">Failed</Badge>;
}

function Summary({ detail: { osd, daemon, address, zone, rack, primaries } }: { detail: OsdDetail }) {
  return (
    <Card title="Summary">
      <Facts
        of={{
          State: <OsdState osd={osd} />,
          Since: time(daemon?.since ?? null),
          Address: address || NONE,
          Version: daemon?.version,
          "Crashes in the last hour": errors(daemon?.crashes ?? 0),
        }}
      />
      <Facts
        of={{
          Class: osd.class ?? NONE,
          "Zone and rack": [zone, rack].filter(Boolean).join(", ") || NONE,
          Weight: percentage(osd.weight),
          PGs: `${number(osd.pgs)}, primary of ${number(primaries)}`,
          Used: `${bytes(osd.used)} of ${bytes(osd.size)}`,
        }}
      />
      <UsageBar label="Used space" value={osd.used ?? 0} total={osd.size} />
    </Card>
  );
}

function Device({ detail }: { detail: OsdDetail }) {
  const { drives, extents_per_mib, free_fragmented_percent } = detail.osd;
  return (
    <Card title="Device" subtitle={drives.join(", ")}>
      <Facts
        of={{
          SMART: <Smart passed={detail.smart_passed} />,
          "I/O errors": errors(detail.io_errors),
          "Repaired blocks": errors(detail.repaired_blocks),
          "Lost blocks": errors(detail.lost_blocks),
          "Last error": time(detail.last_error_at),
          "Extents per MiB": extents_per_mib === null ? NONE : number(extents_per_mib),
          "Free fragmented": percentage(free_fragmented_percent),
        }}
      />
      <Table
        label="Devices at the last scan"
        rows={detail.devices}
        columns={DISK_COLUMNS}
        empty={
          <p class="muted">
            The device's name and model appear after a scan of the disks of <HostLink name={detail.host} />.
          </p>
        }
      />
    </Card>
  );
}

function Cache({ cache, smartPassed }: { cache: OsdCache; smartPassed: boolean | null }) {
  return (
    <Card title="Cache" subtitle={cache.drives.join(", ")}>
      <Facts
        of={{
          SMART: <Smart passed={smartPassed} />,
          Size: bytes(cache.size),
          "Read hits": percentage(cache.hit_percent),
          Dirty: bytes(cache.dirty),
          Wear: percentage(cache.wear_percent),
        }}
      />
    </Card>
  );
}

function Latency({ id }: { id: number }) {
  return (
    <Card title="Latency by stage">
      <Loaded from={usePoll<Stage[]>(`${osdPath(id)}/latency`)}>
        {(stages) => (stages.length > 0 ? <Stages stages={stages} /> : <p class="muted">No recent requests.</p>)}
      </Loaded>
    </Card>
  );
}

function OsdView({ detail }: { detail: OsdDetail }) {
  const { change_cluster } = useSession();
  const { osd, host } = detail;
  const name = `osd.${osd.id}`;
  const actions = change_cluster && (
    <>
      {osd.up && osd.pgs > 0 && <DialogButton dialog={<ScrubDialog osd={osd.id} />}>Scrub</DialogButton>}
      <DrainButton osd={osd} host={host} />
      <DialogButton dialog={<ReplaceDiskDialog id={osd.id} host={host} />}>Replace disk</DialogButton>
      {osd.placement === "out" && (
        <DialogButton class="danger" dialog={<RemoveOsdDialog id={osd.id} host={host} />}>
          Remove OSD
        </DialogButton>
      )}
    </>
  );
  return (
    <Page
      title={name}
      subtitle={
        <>
          OSD on <HostLink name={host} />
        </>
      }
      actions={actions}
    >
      {detail.problems.map((problem) => (
        <ProblemCard key={problem.code + problem.subject} problem={problem} live />
      ))}
      {osd.placement === "draining" && (
        <Notice tone="info">
          The data of {name} is <a href="#/jobs">moving to other disks</a>. The OSD can be removed once it is empty.
        </Notice>
      )}
      <Summary detail={detail} />
      <Device detail={detail} />
      {osd.cache && <Cache cache={osd.cache} smartPassed={detail.cache_smart_passed} />}
      <PerformancePanel path={`${osdPath(osd.id)}/history`} load={osd.load} withSpace />
      {osd.up && <Latency id={osd.id} />}
      <h2>Events</h2>
      <EventList filter={{ subject: name }} />
    </Page>
  );
}

export function OsdPage({ encodedId }: { encodedId: string }) {
  const resource = usePoll<OsdDetail>(`/osds/${encodedId}`);
  const content = <Loaded from={resource}>{(detail) => <OsdView detail={detail} />}</Loaded>;
  return resource.data ? content : <Page title="OSD">{content}</Page>;
}
