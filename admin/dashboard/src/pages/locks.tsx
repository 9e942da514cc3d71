// The locked snapshots. A security administrator sees no volumes, and lifts locks here.
import type { LockedSnapshot } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Page } from "../components/layout";
import { Named } from "../components/named";
import { PagedList } from "../components/paged-list";
import { Empty } from "../components/states";
import { UnlockDialog } from "../dialogs/lock";
import { time, words } from "../format";
import { VolumeLink } from "../panels/volume-columns";
import { useSession } from "../state/authentication";

const actions = ({ volume, snapshot: id, lock }: LockedSnapshot) =>
  lock.mode === "governance" && (
    <DialogButton class="small" dialog={<UnlockDialog volume={volume} snapshot={{ id, name: id, lock }} />}>
      Unlock
    </DialogButton>
  );

export function LocksPage() {
  const { see_volumes, lift_locks } = useSession();
  const volumeCell = ({ volume, volume_name }: LockedSnapshot) =>
    see_volumes ? <VolumeLink id={volume} name={volume_name} /> : <bdi>{volume_name}</bdi>;
  return (
    <Page title="Locks" subtitle="Neither a locked snapshot nor its volume can be deleted.">
      <PagedList<LockedSnapshot>
        path="/locks"
        noun="locked snapshots"
        empty={
          <Empty icon="lock" title="No locked snapshots">
            An administrator locks a snapshot on its volume's page, or with a schedule.
          </Empty>
        }
        columns={[
          { title: "Snapshot", kind: "text", cell: (locked) => <Named text={locked.snapshot} /> },
          { title: "Volume", cell: volumeCell },
          { title: "Taken", cell: (locked) => time(locked.taken_at) },
          { title: "Mode", cell: (locked) => words(locked.lock.mode) },
          { title: "Locked until", cell: (locked) => time(locked.lock.until) },
          { title: "Actions", kind: "actions", cell: actions, hidden: !lift_locks },
        ]}
      />
    </Page>
  );
}
