// Restoring and purging a volume in the bin.
import { send } from "../api/client";
import type { BinEntry, Created } from "../api/schema";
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
