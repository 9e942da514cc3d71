// Restoring and purging volumes in the bin.
import { send } from "../api/client";
import type { BinEntry, Created } from "../api/schema";
import { runBatch, VolumeNames } from "../components/batch";
import { FormDialog, Name } from "../components/dialog";
import { TextField, type Values } from "../components/form";
import { bytes, count, time } from "../format";
import { navigate, volumeHref } from "../state/route";

export function RestoreDialog({ entry }: { entry: BinEntry }) {
  async function restore(values: Values) {
    const { id } = await send<Created>("POST", `/bin/${entry.id}/restore`, { name: values.optional("name") });
    navigate(volumeHref(id));
    return "Restored the volume.";
  }
  return (
    <FormDialog title="Restore the volume" verb="Restore" action={restore}>
      <p>
        <Name>{entry.name}</Name> returns with the data that it had at {time(entry.deleted_at)}.
      </p>
      <TextField label="New name" name="name" hint="Needed only if another volume has taken the old name." />
    </FormDialog>
  );
}

export function PurgeDialog({ entry }: { entry: BinEntry }) {
  async function purge() {
    await send("DELETE", `/bin/${entry.id}`);
    return `Purged volume ${entry.name}.`;
  }
  const loses = (
    <>
      All data of <Name>{entry.name}</Name> ({bytes(entry.size)})
      {entry.snapshots > 0 && ` and its ${count(entry.snapshots, "snapshot")}`} will be lost.
    </>
  );
  return <FormDialog title="Purge the volume" verb="Purge" action={purge} loses={loses} />;
}

export function RestoreManyDialog({ entries }: { entries: BinEntry[] }) {
  const title = `Restore ${count(entries.length, "volume")}`;
  const restore = () => runBatch(title, entries, ({ id }) => send("POST", `/bin/${id}/restore`, {}));
  return (
    <FormDialog title={title} verb="Restore" action={restore}>
      <VolumeNames volumes={entries} />
      <p>A volume whose name is taken stays in the bin. Restore it singly, under a new name.</p>
    </FormDialog>
  );
}

export function PurgeManyDialog({ entries }: { entries: BinEntry[] }) {
  const title = `Purge ${count(entries.length, "volume")}`;
  const purge = () => runBatch(title, entries, ({ id }) => send("DELETE", `/bin/${id}`));
  const loses = (
    <>
      All data of these volumes will be lost: <VolumeNames volumes={entries} />
    </>
  );
  return <FormDialog title={title} verb="Purge" action={purge} loses={loses} confirm={title.toLowerCase()} />;
}
