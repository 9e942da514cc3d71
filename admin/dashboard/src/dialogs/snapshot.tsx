// Taking, cloning, reverting to and deleting a snapshot.
import { send, volumePath } from "../api/client";
import type { Created, Snapshot, Volume } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { TextField, type Values } from "../components/form";
import { bytes, time } from "../format";
import { navigate, volumeHref } from "../state/route";

interface SnapshotProps {
  volume: Volume;
  snapshot: Snapshot;
}

export function SnapshotDialog({ volume }: { volume: Volume }) {
  async function take(values: Values) {
    const name = values.text("name");
    await send("POST", `${volumePath(volume.id)}/snapshots`, { name });
    return `Took snapshot ${name}.`;
  }
  return (
    <FormDialog title="Take a snapshot" verb="Take snapshot" action={take}>
      <p>
        The snapshot of <Name>{volume.name}</Name> is crash-consistent. For a clean file system, freeze it in the guest
        first.
      </p>
      <TextField label="Name" name="name" required />
    </FormDialog>
  );
}

export function CloneDialog({ volume, snapshot }: SnapshotProps) {
  async function clone(values: Values) {
    const name = values.text("name");
    const { id } = await send<Created>("POST", `${volumePath(volume.id)}/clone`, { snapshot: snapshot.id, name });
    navigate(volumeHref(id));
    return `Created clone ${name}.`;
  }
  return (
    <FormDialog title="Clone the snapshot" verb="Clone" action={clone}>
      <p>
        The clone is a new volume of {bytes(snapshot.size)} that shares the data of <Name>{snapshot.name}</Name>.
      </p>
      <TextField label="Name" name="name" required />
    </FormDialog>
  );
}

export function RevertDialog({ volume, snapshot }: SnapshotProps) {
  async function revert() {
    await send("POST", `${volumePath(volume.id)}/revert`, { snapshot: snapshot.id });
    return `Reverted the volume to ${snapshot.name}.`;
  }
  const loses = (
    <>
      Everything written to <Name>{volume.name}</Name> since {time(snapshot.taken_at)} will be lost, unless another
      snapshot contains it. If the pool has a bin, an administrator can go back to the snapshot{" "}
      <Name>before-revert-…</Name> until that expires.
    </>
  );
  return (
    <FormDialog title="Revert the volume" verb="Revert" action={revert} loses={loses}>
      <p>
        The volume gets the contents of snapshot <Name>{snapshot.name}</Name>, and must be detached first.
        {snapshot.size !== volume.size &&
          ` The snapshot has ${bytes(snapshot.size)}, and the volume now has ${bytes(volume.size)}.`}
      </p>
    </FormDialog>
  );
}

export function DeleteSnapshotDialog({ volume, snapshot }: SnapshotProps) {
  async function remove() {
    await send("DELETE", `${volumePath(volume.id)}/snapshots/${encodeURIComponent(snapshot.id)}`);
    return `Deleted snapshot ${snapshot.name}.`;
  }
  const loses = (
    <>
      Snapshot <Name>{snapshot.name}</Name>, the state of <Name>{volume.name}</Name> at {time(snapshot.taken_at)}, will
      be lost. The volume and its clones keep their data.
    </>
  );
  return <FormDialog title="Delete the snapshot" verb="Delete snapshot" action={remove} loses={loses} />;
}
