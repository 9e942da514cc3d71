// An operator's backups: creating, restoring and deleting them.
import { useState } from "preact/hooks";
import { send } from "../api/client";
import type { StoredBackup } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { Checkbox, SelectField, TextField, type Values } from "../components/form";
import { Notice } from "../components/indicators";
import { useNamed } from "../components/named";
import { PoolPicker, VolumePicker } from "../components/pickers";
import { bytes, count, time } from "../format";
import { navigate } from "../state/route";

/** Without `volumes`, the user picks them. */
export function BackUpDialog({ volumes }: { volumes?: string[] }) {
  async function backUp(values: Values) {
    await send("POST", "/repository/backups", {
      volumes: volumes ?? values.all("volumes"),
      description: values.optional("description"),
      full: values.checked("full"),
    });
    navigate("#/backups");
    return "Started the backup.";
  }
  return (
    <FormDialog
      title={`Back up ${volumes ? count(volumes.length, "volume") : "volumes"}`}
      verb="Start backup"
      action={backUp}
    >
      <p>
        A volume can stay in use. Its backup stays until you delete it, and does not count towards a project's quota.
      </p>
      {!volumes && <VolumePicker />}
      <TextField label="Description" name="description" />
      <Checkbox
        label="Read and store all data again"
        name="full"
        hint="By default, only the changes since the last backup are stored."
      />
    </FormDialog>
  );
}

export function RestoreTarget({ onChange }: { onChange: (overwrite: boolean) => void }) {
  return (
    <SelectField
      label="Restore to"
      name="target"
      options={[
        ["", "A new volume"],
        ["original", "The original volume"],
      ]}
      onChange={(target) => onChange(target !== "")}
    />
  );
}

export const overwriteLoss = (volume: string, takenAt: number) => (
  <>
    The current contents of <Name>{volume}</Name> will be lost, including everything written since {time(takenAt)}. The
    volume must be detached.
  </>
);

export function RestoreDialog({ path, backup }: { path: string; backup: StoredBackup }) {
  const [overwrite, setOverwrite] = useState(false);
  const original = useNamed(backup.original ?? backup.volume);
  async function restore(values: Values) {
    await send("POST", `${path}/restore`, {
      name: overwrite ? backup.original : values.optional("name"),
      pool: values.optional("pool"),
      encrypt: overwrite ? undefined : values.checked("encrypt"),
      overwrite,
    });
    return "Started the restore.";
  }
  const stem = (backup.display_name ?? backup.volume).replace(/[^\w.-]+/g, "-");
  return (
    <FormDialog
      title="Restore the backup"
      verb="Start restore"
      action={restore}
      loses={overwrite && overwriteLoss(original, backup.taken_at)}
    >
      <p>
        It has <Name>{original}</Name> ({bytes(backup.size)}) as of {time(backup.taken_at)}.
      </p>
      {backup.original && <RestoreTarget onChange={setOverwrite} />}
      {!overwrite && (
        <>
          <TextField
            label="Name"
            name="name"
            defaultValue={`${stem}-restored`}
            hint="The volume gets this name when it is complete, and belongs to no project."
            required
          />
          <PoolPicker label="Pool" name="pool" none="The original pool, or else the default" />
          <Checkbox label="Encrypt the volume" name="encrypt" defaultChecked={backup.encrypted} />
          {backup.needs_key && (
            <Notice tone="warning">
              The data is encrypted with a project's key, which the new volume does not get.
            </Notice>
          )}
        </>
      )}
    </FormDialog>
  );
}

/** `takenAt` is 0 for a backup whose record is damaged. */
export function DeleteBackupDialog({ path, volume, takenAt }: { path: string; volume: string; takenAt: number }) {
  const name = useNamed(volume);
  const loses = takenAt ? (
    <>
      You will no longer be able to restore <Name>{name}</Name> as of {time(takenAt)}. Other backups stay complete.
    </>
  ) : (
    "The damaged backup will be deleted, with the data that no other backup needs."
  );
  return (
    <FormDialog
      title="Delete the backup"
      verb="Delete backup"
      loses={loses}
      action={() => send("DELETE", path).then(() => "Deleting the backup.")}
    />
  );
}
