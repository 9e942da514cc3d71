// A project's backups, which follow the rules and quotas of the Block Storage API.
import { useState } from "preact/hooks";
import { send, volumePath } from "../api/client";
import type { Backup, Created, Volume } from "../api/schema";
import { runBatch } from "../components/batch";
import { FormDialog } from "../components/dialog";
import { Checkbox, TextField, type Values } from "../components/form";
import { count } from "../format";
import { navigate, volumeHref } from "../state/route";
import { overwriteLoss, RestoreTarget } from "./backup";

export function ProjectBackUpDialog({ volumes }: { volumes: Volume[] }) {
  async function backUp(values: Values) {
    const start = ({ id, name }: Volume) =>
      send("POST", `${volumePath(id)}/backups`, {
        name: values.optional("name") ?? name,
        incremental: values.checked("incremental"),
      });
    if (volumes.length > 1) return runBatch("Start backups", volumes, start);
    await Promise.all(volumes.map(start));
    navigate("#/backups");
    return "Started the backup.";
  }
  return (
    <FormDialog title={`Back up ${count(volumes.length, "volume")}`} verb="Start backup" action={backUp}>
      <p>A volume can stay in use. Its backup counts towards the project's quota.</p>
      <TextField label="Name" name="name" hint="The default is the volume's name." />
      <Checkbox
        label="Incremental"
        name="incremental"
        hint="Needs an earlier backup, which then cannot be deleted before this one."
      />
    </FormDialog>
  );
}

export function ProjectRestoreDialog({ backup }: { backup: Backup }) {
  const [overwrite, setOverwrite] = useState(false);
  async function restore(values: Values) {
    const target = overwrite ? { overwrite: backup.volume } : { name: values.text("name") };
    navigate(volumeHref((await send<Created>("POST", `/backups/${backup.id}/restore`, target)).id));
    return "Started the restore.";
  }
  return (
    <FormDialog
      title="Restore the backup"
      verb="Start restore"
      action={restore}
      loses={overwrite && overwriteLoss(backup.volume_name, backup.taken_at)}
    >
      {backup.volume && <RestoreTarget onChange={setOverwrite} />}
      {!overwrite && <TextField label="Name" name="name" defaultValue={`${backup.volume_name}-restored`} required />}
    </FormDialog>
  );
}
