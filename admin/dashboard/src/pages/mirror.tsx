// One mirror, with its volumes and points.
import { hasCode } from "../api/client";
import { usePoll } from "../api/poll";
import type { MirrorDetail } from "../api/schema";
import { Notice } from "../components/indicators";
import { Card, Facts, Page } from "../components/layout";
import { Named, useNamed } from "../components/named";
import { Empty, Loaded } from "../components/states";
import { Table } from "../components/table";
import { bytes, count, duration, latency, sentence, time, words } from "../format";
import { nextStep, RoleActions, RoutineActions } from "../panels/mirror-actions";
import { AchievedRpo, MirrorState } from "../panels/mirror-status";
import { isOfBackups, ProtectionTasks } from "../panels/protection-tasks";
import { TestFailoverPanel } from "../panels/test-failover";
import { VolumeLink } from "../panels/volume-columns";
import { useSession } from "../state/authentication";

const Member = ({ id, name }: { id: string | null; name: string }) => <VolumeLink id={id} name={useNamed(name)} />;

function Summary({ detail }: { detail: MirrorDetail }) {
  const { change_cluster } = useSession();
  const { mirror, volumes, last_transfer: last, kept_snapshots } = detail;
  const advice = nextStep(detail);
  return (
    <section class="card" aria-label="Summary">
      <Facts
        of={{
          State: <MirrorState mirror={mirror} />,
          "Role here": words(mirror.role),
          Peer: mirror.peer,
          RPO: duration(mirror.rpo_seconds),
          "Achieved RPO": <AchievedRpo mirror={mirror} />,
          "Current transfer": mirror.transferred === null ? "None" : `${bytes(mirror.transferred)} so far`,
          "Last received": last && `${bytes(last.data_bytes)} in ${latency(last.seconds * 1000)}`,
        }}
      />
      <p class="row">
        <small>Volumes</small>
        {volumes.map(({ id, name }) => (
          <Member key={name} id={id} name={name} />
        ))}
      </p>
      {mirror.error && (
        <Notice tone="warning">
          <Named text={sentence(mirror.error)} />
        </Notice>
      )}
      {advice && <Notice tone="warning">{advice}</Notice>}
      {kept_snapshots.length > 0 && (
        <Notice tone="info">
          A resync or a failover has set writes aside in these snapshots, which stay until you delete them:{" "}
          {kept_snapshots.join(", ")}
        </Notice>
      )}
      {change_cluster && <RoutineActions detail={detail} />}
    </section>
  );
}

function Points({ detail: { points, keep } }: { detail: MirrorDetail }) {
  return (
    <Card title="Points" subtitle={`Each side keeps ${count(keep, "delivered point")}.`}>
      <Table
        label="Points"
        rows={points}
        rowKey={(point) => point.id}
        columns={[
          { title: "Snapshot", kind: "text", cell: (point) => point.snapshot },
          { title: "Taken", cell: (point) => time(point.taken_at) },
          { title: "On the peer", cell: ({ on_peer }) => (on_peer === null ? "Unknown" : on_peer ? "Yes" : "No") },
          { title: "Size", kind: "number", cell: (point) => bytes(point.size) },
        ]}
        empty={
          <Empty icon="snapshot" title="No points">
            The mirror cannot fail over until its first copy is complete.
          </Empty>
        }
      />
    </Card>
  );
}

export function MirrorPage({ encodedId }: { encodedId: string }) {
  const resource = usePoll<MirrorDetail>(`/mirrors/${encodedId}`);
  const { change_cluster } = useSession();
  const title = useNamed(resource.data?.mirror.name ?? "Mirror");
  if (hasCode(resource.error, "not_found")) {
    return (
      <Page title="Mirror not found">
        <Empty icon="mirror" title="There is no such mirror">
          It may have been disabled. <a href="#/mirrors">Show all mirrors</a>
        </Empty>
      </Page>
    );
  }
  return (
    <Page title={title} actions={change_cluster && resource.data && <RoleActions detail={resource.data} />}>
      <Loaded from={resource}>
        {(detail) => (
          <>
            <Summary detail={detail} />
            <ProtectionTasks only={(task) => !isOfBackups(task) && task.subject === detail.mirror.name} />
            <TestFailoverPanel detail={detail} />
            <Points detail={detail} />
          </>
        )}
      </Loaded>
    </Page>
  );
}
