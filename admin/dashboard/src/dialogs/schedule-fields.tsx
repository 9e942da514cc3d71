// The fields of a schedule, and the settings that they stand for.
import { useState } from "preact/hooks";
import type { LockMode, ScheduleSettings } from "../api/schema";
import { DurationField, secondsOf } from "../components/duration-field";
import { Checkbox, NumberField, type Option, SelectField, TextArea, TextField, type Values } from "../components/form";
import { PoolPicker, VolumePicker } from "../components/pickers";
import { DAY, duration, MIB } from "../format";
import { LOCK_MODES } from "./lock";

export const KEEP_RULES = ["last", "hourly", "daily", "weekly", "monthly", "yearly"] as const;

interface Props {
  /** "snapshot", "backup", "metadata" or "migration". */
  kind: string;
  from: ScheduleSettings;
}

/** `unset` labels the choice of no selection, if there is such a choice. */
export function ScopeFields({ kind, from, unset }: Props & { unset?: string }) {
  const [scope, setScope] = useState(from.pool ? "pool" : from.labels ? "labels" : unset ? "" : "volumes");
  if (kind === "metadata") {
    const hint = "On the metadata leader's host. The files hold the cluster's secrets; copy them to another site.";
    return (
      <TextField
        label="Directory"
        name="directory"
        defaultValue={from.directory ?? "/var/lib/ashlar/metadata-backups"}
        hint={hint}
        required
      />
    );
  }
  const options: Option[] = [
    ["volumes", "Selected volumes"],
    ["labels", "Volumes with labels"],
  ];
  if (kind !== "migration") options.push(["pool", "All volumes of a pool"]);
  if (unset) options.unshift(["", unset]);
  return (
    <>
      <div class="fields">
        <SelectField label="Covers" name="scope" defaultValue={scope} options={options} onChange={setScope} />
        {scope === "volumes" && kind !== "migration" && (
          <TextField
            label="Group name"
            name="group"
            defaultValue={from.group ?? ""}
            required={Boolean(from.group)}
            hint="A group is frozen at one instant."
          />
        )}
        {scope === "labels" && (
          <TextArea
            label="Labels"
            name="labels"
            rows={2}
            defaultValue={from.labels?.join("\n")}
            hint="KEY or KEY=VALUE on each line. A volume must have all."
            required
          />
        )}
        {scope === "pool" && <PoolPicker label="Pool" name="pool" chosen={from.pool} />}
      </div>{" "}
      {scope === "volumes" && <VolumePicker initial={from.volumes ?? []} />}
    </>
  );
}

function TimingFields({ from }: Props) {
  const [timing, setTiming] = useState(from.cron ? "cron" : "every");
  return (
    <>
      <div class="fields">
        <SelectField
          label="Runs"
          name="timing"
          defaultValue={timing}
          options={[
            ["every", "At an interval"],
            ["cron", "At set times"],
          ]}
          onChange={setTiming}
        />
        <TextField label="Time zone" name="time_zone" defaultValue={from.time_zone ?? "UTC"} required />
      </div>
      {timing === "cron" ? (
        <TextField
          label="Cron expression"
          name="cron"
          defaultValue={from.cron ?? "0 2 * * *"}
          hint="Minute, hour, day, month and weekday: 30 2 * * MON-FRI is 02:30 on weekdays."
          required
        />
      ) : (
        <DurationField label="Interval" name="every" seconds={from.every_seconds ?? DAY} />
      )}
    </>
  );
}

function RetentionFields({ kind, from }: Props) {
  const verified = from.verify_every_seconds ?? "";
  const periods = [...new Set([0, 7 * DAY, 30 * DAY, Number(verified)])];
  return (
    <>
      <div class="fields thirds">
        {KEEP_RULES.map((rule) => (
          <NumberField
            key={rule}
            label={`Keep ${rule}`}
            name={`keep_${rule}`}
            defaultValue={`${from[`keep_${rule}`] ?? 0}`}
            required
          />
        ))}
      </div>
      <small>
        Each run permanently deletes this schedule's {kind === "snapshot" ? "snapshots" : "backups"} that no rule keeps.
        “Keep daily 7” keeps the newest of each of the last 7 days that have one.
      </small>
      {kind === "backup" && (
        <SelectField
          label="Verify backups"
          name="verify"
          defaultValue={`${verified}`}
          options={[
            ["", "Never"],
            ...periods.map((it): Option => [`${it}`, it ? `Every ${duration(it)}` : "In every run"]),
          ]}
        />
      )}
    </>
  );
}

function LockFields({ from }: Props) {
  const [mode, setMode] = useState<string>(from.lock_mode ?? "");
  return (
    <>
      <SelectField
        label="Lock copies"
        name="lock_mode"
        defaultValue={mode}
        options={[["", "No lock"], ...LOCK_MODES]}
        onChange={setMode}
      />
      {mode && (
        <DurationField label="Lock time" name="lock" seconds={(from.lock_mode && from.lock_seconds) ?? 7 * DAY} />
      )}
      {mode === "compliance" && (
        <Checkbox label="I understand that nobody can lift or shorten these locks" name="irreversible" required />
      )}
    </>
  );
}

function TieringFields({ from }: Props) {
  return (
    <>
      <DurationField label="Idle time" name="idle" seconds={from.idle_seconds ?? 30 * DAY} />
      <small>
        A volume moves to the cheap pool after this long without I/O, and back when it is used. Nothing is deleted.
      </small>
      <div class="fields">
        <NumberField label="Moves at once" name="max_moves" min={1} defaultValue={`${from.max_moves ?? 2}`} required />
        <NumberField
          label="MiB/s for each move"
          name="rate"
          step="any"
          placeholder="No limit"
          defaultValue={from.rate ? `${from.rate / MIB}` : ""}
        />
      </div>
    </>
  );
}

export function PolicyFields(props: Props) {
  return (
    <>
      <TimingFields {...props} />
      {props.kind === "migration" ? <TieringFields {...props} /> : <RetentionFields {...props} />}
      {["snapshot", "backup"].includes(props.kind) && <LockFields {...props} />}
    </>
  );
}

/** Returns the settings in parts, each of which the API takes only as a whole. */
export function settingsOf(values: Values, kind: string): ScheduleSettings[] {
  const verified = values.optionalNumber("verify");
  const scope = {
    volumes: values.text("scope") === "volumes" ? values.all("volumes") : undefined,
    group: values.optional("group"),
    pool: values.optional("pool"),
    labels: values.optional("labels")?.split(/\s*\n\s*/),
    directory: values.optional("directory"),
  };
  return [
    scope,
    { every_seconds: secondsOf(values, "every"), cron: values.optional("cron") },
    { time_zone: values.optional("time_zone") },
    { verify: verified !== undefined, verify_every_seconds: verified },
    { lock_seconds: secondsOf(values, "lock") ?? 0, lock_mode: values.optional("lock_mode") as LockMode | undefined },
    ...KEEP_RULES.map((rule) => ({ [`keep_${rule}`]: values.optionalNumber(`keep_${rule}`) })),
    kind === "migration"
      ? {
          idle_seconds: secondsOf(values, "idle"),
          max_moves: values.number("max_moves"),
          rate: Math.round(values.number("rate") * MIB),
        }
      : {},
  ];
}
