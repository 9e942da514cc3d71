// Locking a snapshot, and lifting its lock.
import { useState } from "preact/hooks";
import { send, volumePath } from "../api/client";
import type { Lock, LockMode } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { DurationField, secondsOf } from "../components/duration-field";
import { type Option, SelectField, type Values } from "../components/form";
import { DAY, time } from "../format";

export const LOCK_MODES: Option[] = [
  ["governance", "Governance: a security administrator can lift it"],
  ["compliance", "Compliance: nobody can lift it"],
];

export const lockText = ({ mode, until }: Lock) => `until ${time(until)} (${mode})`;

interface Props {
  /** The volume's id. */
  volume: string;
  snapshot: { id: string; name: string; lock: Lock | null };
}

const lockPath = ({ volume, snapshot }: Props) =>
  `${volumePath(volume)}/snapshots/${encodeURIComponent(snapshot.id)}/lock`;

export function LockDialog(props: Props) {
  const { name, lock } = props.snapshot;
  const [mode, setMode] = useState(lock?.mode ?? "governance");
  async function save(values: Values) {
    await send("PUT", lockPath(props), { seconds: secondsOf(values, "lock"), mode });
    return `Locked snapshot ${name}.`;
  }
  const loses = mode === "compliance" && "Nobody can lift or shorten this lock, even if its data fills the pool.";
  return (
    <FormDialog title="Lock the snapshot" verb="Lock snapshot" action={save} loses={loses}>
      <p>
        Neither <Name>{name}</Name> nor its volume can be deleted for this long from now.
        {lock && ` It is locked ${lockText(lock)}, and a lock can only be extended or made stricter.`}
      </p>
      <DurationField label="Duration" name="lock" seconds={30 * DAY} />
      <SelectField
        label="Mode"
        name="mode"
        defaultValue={mode}
        options={LOCK_MODES}
        onChange={(chosen) => setMode(chosen as LockMode)}
      />
    </FormDialog>
  );
}

export function UnlockDialog(props: Props) {
  const { name } = props.snapshot;
  const lift = () => send("DELETE", lockPath(props)).then(() => `Unlocked snapshot ${name}.`);
  return (
    <FormDialog title="Lift the lock" verb="Lift lock" action={lift}>
      <p>
        Snapshot <Name>{name}</Name> can then be deleted, and its schedule may expire it in the next run.
      </p>
    </FormDialog>
  );
}
