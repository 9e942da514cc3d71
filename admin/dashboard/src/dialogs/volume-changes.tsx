// Labelling, moving, encrypting and re-keying one volume or several.
import type { ComponentChildren } from "preact";
import { send, volumePath } from "../api/client";
import { runBatch, VolumeNames } from "../components/batch";
import type { Volume } from "../api/schema";
import { FormDialog } from "../components/dialog";
import { TextArea, type Values } from "../components/form";
import { PoolPicker } from "../components/pickers";
import { count } from "../format";
import { KeyBackupNotice } from "./encryption";

const JOB_STARTED = "The data is copied in the background. The Jobs page shows the progress.";

interface ChangeProps {
  volumes: Volume[];
  verb: string;
  route: string;
  body?: (values: Values) => object;
  done: string;
  children: ComponentChildren;
}

function ChangeDialog({ volumes, verb, route, body, done, children }: ChangeProps) {
  const [first, second] = volumes;
  const title = `${verb} ${second ? count(volumes.length, "volume") : "the volume"}`;
  async function submit(values: Values) {
    const request = body?.(values);
    const change = ({ id }: Volume) => send("POST", `${volumePath(id)}/${route}`, request);
    if (!first || second) return runBatch(title, volumes, change, done);
    await change(first);
    return done;
  }
  return (
    <FormDialog title={title} verb={verb} action={submit}>
      <VolumeNames volumes={volumes} />
      {children}
    </FormDialog>
  );
}

function labelChanges(values: Values) {
  const lines = (name: string) =>
    values
      .text(name)
      .split("\n")
      .map((line) => line.trim())
      .filter(Boolean);
  const set = lines("set").map((line) => {
    const [key = "", ...value] = line.split("=");
    if (value.length === 0) throw new Error(`“${line}” is not of the form KEY=VALUE.`);
    return [key, value.join("=")] as const;
  });
  const remove = lines("remove");
  if (set.length + remove.length === 0) throw new Error("Enter a label to set or to remove.");
  return { set: Object.fromEntries(set), remove };
}

export function LabelDialog({ volumes }: { volumes: Volume[] }) {
  return (
    <ChangeDialog volumes={volumes} verb="Label" route="labels" body={labelChanges} done="Saved the labels.">
      <TextArea label="Labels to set" name="set" rows={3} hint="One KEY=VALUE per line. Other labels stay." />
      <TextArea
        label="Labels to remove"
        name="remove"
        rows={2}
        hint="One key per line. A schedule that selects by the label then skips the volume."
      />
    </ChangeDialog>
  );
}

export function MoveDialog({ volumes }: { volumes: Volume[] }) {
  const body = (values: Values) => ({ pool: values.text("pool") });
  return (
    <ChangeDialog volumes={volumes} verb="Move" route="migrate" body={body} done={JOB_STARTED}>
      <PoolPicker label="Pool" name="pool" />
      <p>A volume stays in use and keeps its snapshots. A clone gets its own copy of its parent's data.</p>
    </ChangeDialog>
  );
}

const COPYING = (
  <p>
    A volume stays in use while it is copied under a new key, so its pool needs room for a second copy. The old data is
    wiped afterwards, once no clone reads it.
  </p>
);

export function EncryptDialog({ volumes }: { volumes: Volume[] }) {
  return (
    <ChangeDialog volumes={volumes} verb="Encrypt" route="encrypt" done={JOB_STARTED}>
      {COPYING}
      {volumes.some(({ encrypted }) => encrypted) && <p>Volumes that are already encrypted stay as they are.</p>}
      <KeyBackupNotice />
    </ChangeDialog>
  );
}

export function RekeyDialog({ volumes }: { volumes: Volume[] }) {
  return (
    <ChangeDialog volumes={volumes} verb="Re-key" route="rekey" done={JOB_STARTED}>
      {COPYING}
      <KeyBackupNotice />
    </ChangeDialog>
  );
}
