// A volume's snapshots, newest first.
import type { Snapshot, VolumeDetail } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { StateBadge } from "../components/indicators";
import { Card } from "../components/layout";
import { Empty } from "../components/states";
import { Table } from "../components/table";
import { LockDialog, lockText, UnlockDialog } from "../dialogs/lock";
import { CloneDialog, DeleteSnapshotDialog, RevertDialog } from "../dialogs/snapshot";
import { bytes, time } from "../format";
import { useSession } from "../state/authentication";

export function SnapshotsPanel({ detail: { volume, snapshots } }: { detail: VolumeDetail }) {
  const { change_volumes, change_cluster, lift_locks } = useSession();
  const actions = (snapshot: Snapshot) => (
    <>
      <DialogButton class="small" dialog={<CloneDialog volume={volume} snapshot={snapshot} />}>
        Clone
      </DialogButton>
      <DialogButton class="small" dialog={<RevertDialog volume={volume} snapshot={snapshot} />}>
        Revert
      </DialogButton>
      {change_cluster && (
        <DialogButton class="small" dialog={<LockDialog volume={volume.id} snapshot={snapshot} />}>
          {snapshot.lock ? "Extend lock" : "Lock"}
        </DialogButton>
      )}
      {lift_locks && snapshot.lock?.mode === "governance" && (
        <DialogButton class="small" dialog={<UnlockDialog volume={volume.id} snapshot={snapshot} />}>
          Unlock
        </DialogButton>
      )}
      {!snapshot.lock && (
        <DialogButton class="small danger" dialog={<DeleteSnapshotDialog volume={volume} snapshot={snapshot} />}>
          Delete
        </DialogButton>
      )}
    </>
  );
  const nameCell = ({ name, lock }: Snapshot) => (
    <>
      <bdi>{name}</bdi>
      {lock && <p class="muted">Locked {lockText(lock)}</p>}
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
          { title: "Name", kind: "text", cell: nameCell },
          { title: "State", cell: (snapshot) => <StateBadge state={snapshot.state} /> },
          { title: "Taken", cell: (snapshot) => time(snapshot.taken_at) },
          { title: "Size", kind: "number", cell: (snapshot) => bytes(snapshot.size) },
          { title: "Actions", kind: "actions", cell: actions, hidden: !change_volumes },
        ]}
      />
    </Card>
  );
}
