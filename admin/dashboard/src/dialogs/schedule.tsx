// Creating, changing and deleting schedules.
import { useState } from "preact/hooks";
import { send } from "../api/client";
import { usePoll } from "../api/poll";
import type { RetentionPreview, Schedule, ScheduledSnapshots, ScheduleSettings } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { Checkbox, SelectField, TextField, type Values } from "../components/form";
import { Named } from "../components/named";
import { PoolPicker } from "../components/pickers";
import { Loaded } from "../components/states";
import { count, number, time } from "../format";
import { KEEP_RULES, PolicyFields, ScopeFields, settingsOf } from "./schedule-fields";

const BOTH_POOLS = "All volumes of both pools";

const collection = (ofMetadata: boolean) => (ofMetadata ? "/metadata-schedules" : "/schedules");
export const schedulePath = ({ id, of_metadata }: Schedule) => `${collection(of_metadata)}/${encodeURIComponent(id)}`;
const merge = (parts: ScheduleSettings[]) => parts.reduce((all, part) => ({ ...all, ...part }), {});

export function CreateScheduleDialog() {
  const [kind, setKind] = useState("snapshot");
  const isTiering = kind === "migration";
  const from = { keep_daily: 7, time_zone: Intl.DateTimeFormat().resolvedOptions().timeZone };
  async function create(values: Values) {
    const name = values.text("name").trim();
    await send("POST", collection(kind === "metadata"), {
      name,
      action: kind === "metadata" ? "backup" : kind,
      fast_pool: values.optional("fast_pool"),
      cheap_pool: values.optional("cheap_pool"),
      settings: merge(settingsOf(values, kind)),
    });
    return `Created schedule ${name}.`;
  }
  return (
    <FormDialog title="Create a schedule" verb="Create" action={create} wide>
      <div class="fields">
        <TextField label="Name" name="name" required />
        <SelectField
          label="Action"
          name="kind"
          onChange={setKind}
          options={[
            ["snapshot", "Snapshots"],
            ["backup", "Backups"],
            ["metadata", "Metadata backups"],
            ["migration", "Tiering"],
          ]}
        />
        {isTiering && <PoolPicker label="Fast pool" name="fast_pool" />}
        {isTiering && <PoolPicker label="Cheap pool" name="cheap_pool" />}
      </div>
      <ScopeFields key={isTiering} kind={kind} from={from} unset={isTiering ? BOTH_POOLS : undefined} />
      <PolicyFields kind={kind} from={from} />
    </FormDialog>
  );
}

function Expiring({ noun, preview: { total, copies, complete } }: { noun: string; preview: RetentionPreview }) {
  return (
    <>
      The next run will permanently delete{" "}
      {complete ? count(total, noun) : `all ${noun}s that the new rules do not keep. They cannot all be listed here`}.
      {total > 0 && (
        <ul class="bullets">
          {copies.map(({ volume, taken_at }, index) => (
            <li key={index}>
              <Named text={volume} /> as of {time(taken_at)}
            </li>
          ))}
          {total > copies.length && <li>{number(total - copies.length)} more</li>}
        </ul>
      )}
    </>
  );
}

export function EditScheduleDialog({ schedule }: { schedule: Schedule }) {
  const { id, action, peer, settings: from } = schedule;
  const kind = schedule.of_metadata ? "metadata" : action;
  const differs = (part: ScheduleSettings) =>
    Object.entries(part).some(
      ([key, value]: [string, unknown]) =>
        JSON.stringify(value ?? null) !== JSON.stringify(from[key as keyof ScheduleSettings]),
    );

  async function review(values: Values) {
    // Sending an unchanged list again would bind it to the volumes that have those names now.
    const changes = merge(settingsOf(values, kind).filter(differs));
    const save = () => send("PUT", schedulePath(schedule), changes).then(() => `Changed schedule ${id}.`);
    const keepsLess = KEEP_RULES.some((rule) => (changes[`keep_${rule}`] ?? Infinity) < (from[`keep_${rule}`] ?? 0));
    if (!keepsLess && !(changes.time_zone ?? changes.volumes ?? changes.pool ?? changes.labels)) return save();
    const preview = await send<RetentionPreview>("POST", `/schedules/${encodeURIComponent(id)}/preview`, changes);
    if (preview.complete && preview.total === 0) return save();
    return (
      <FormDialog
        title="Confirm the new retention"
        verb="Apply retention"
        action={save}
        loses={<Expiring noun={action} preview={preview} />}
      />
    );
  }
  const unset =
    (from.volumes ?? from.pool ?? from.labels)
      ? undefined
      : kind === "migration"
        ? BOTH_POOLS
        : "The formerly mirrored volumes";
  return (
    <FormDialog title={`Edit schedule ${id}`} verb="Save" action={review} wide>
      {peer ? (
        <p>
          Peer <Name>{peer}</Name> chooses the volumes. Your changes last until the schedule changes there.
        </p>
      ) : (
        <ScopeFields kind={kind} from={from} unset={unset} />
      )}
      <PolicyFields kind={kind} from={from} />
    </FormDialog>
  );
}

export function DeleteScheduleDialog({ schedule }: { schedule: Schedule }) {
  const { id, action, target } = schedule;
  const snapshots = usePoll<ScheduledSnapshots>(`/schedules/${encodeURIComponent(id)}/snapshots`, 30);
  const { total = 0, in_use = 0 } = snapshots.data ?? {};
  const [withSnapshots, setWithSnapshots] = useState(false);
  const remove = () =>
    send("DELETE", schedulePath(schedule) + (withSnapshots ? "?snapshots=true" : "")).then(
      () => `Deleted schedule ${id}.`,
    );
  const loses = withSnapshots && (
    <>
      {count(total - in_use, "snapshot")} of <Named text={target} /> will be lost.
      {in_use > 0 && ` ${count(in_use, "snapshot")} in use or locked will stay.`}
    </>
  );
  return (
    <FormDialog title={`Delete schedule ${id}`} verb="Delete schedule" action={remove} loses={loses}>
      <p>
        It will start no more {action}s of <Named text={target} />.
        {action === "migration"
          ? " The volumes stay in their pools."
          : ` The ${action}s that you keep will no longer expire.`}
      </p>
      <Loaded from={snapshots}>
        {() =>
          total > in_use && <Checkbox label="Also delete its snapshots" name="snapshots" onChange={setWithSnapshots} />
        }
      </Loaded>
    </FormDialog>
  );
}
