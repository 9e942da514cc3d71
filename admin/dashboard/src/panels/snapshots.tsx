// A volume's snapshots, newest first.
import type { Snapshot, VolumeDetail } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { StateBadge } from "../components/indicators";
import { Card } from "../components/layout";
import { Empty } from "../components/states";
import { Table } from "../components/table";
import { CloneDialog, DeleteSnapshotDialog, RevertDialog } from "../dialogs/snapshot";
import { bytes, time } from "../format";
import { useSession } from "../state/authentication";

export function SnapshotsPanel({ detail: { volume, snapshots } }: { detail: VolumeDetail }) {
  const { change_volumes } = useSession();
  const actions = (snapshot: Snapshot) => (
    <>
      <DialogButton class="small" dialog={<CloneDialog volume={volume} snapshot={snapshot} />}>
        Clone
      </DialogButton>
      <DialogButton class="small" dialog={<RevertDialog volume={volume} snapshot={snapshot} />}>
        Revert
      </DialogButton>
      <DialogButton class="small danger" dialog={<DeleteSnapshotDialog volume={volume} snapshot={snapshot} />}>
        Delete
      </DialogButton>
    </>
  );
  return (
    <Card title="Snapshots">
      <Table
        label="Snapshots"
        rows={snapshots.toReversed()}
        rowKey={(snapshot) => snapshot.id}
        empty={
          <Empty icon="snapshot" title="No snapshots">
            A snapshot lets you clone the volume or revert it later.
          </Empty>
        }
        columns={[
          { title: "Name", kind: "text", cell: (snapshot) => <bdi>{snapshot.name}</bdi> },
          { title: "State", cell: (snapshot) => <StateBadge state={snapshot.state} /> },
          { title: "Taken", cell: (snapshot) => time(snapshot.taken_at) },
          { title: "Size", kind: "number", cell: (snapshot) => bytes(snapshot.size) },
          { title: "Actions", kind: "actions", cell: actions, hidden: !change_volumes },
        ]}
      />
    </Card>
  );
}
