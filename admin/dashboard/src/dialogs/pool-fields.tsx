// The fields that several forms about pools share.
import { usePoll } from "../api/poll";
import type { Pool, PoolDetail, PoolScopes, PoolSettings } from "../api/schema";
import { durationOption, NumberField, type Option, SelectField, type Values } from "../components/form";
import { DAY, HOUR } from "../format";
import { EncryptField } from "./encryption";

export const DOMAINS: Option[] = [
  ["osd", "OSD"],
  ["host", "Host"],
  ["rack", "Rack"],
  ["zone", "Zone"],
];

export function ScopeFields({ before }: { before?: PoolDetail }) {
  const scopes = usePoll<PoolScopes>("/pool-scopes", 30).data;
  // A pool can be restricted to a class or zone that has lost all its OSDs.
  const choice = (known: string[] = [], present?: string | null) => ({
    defaultValue: present ?? "any",
    options: [["any", "Any"], ...new Set(present ? [...known, present] : known)] satisfies Option[],
  });
  return (
    <div class="fields">
      <SelectField label="Device class" name="class" {...choice(scopes?.classes, before?.class)} />
      <SelectField label="Zone" name="zone" {...choice(scopes?.zones, before?.zone)} />
    </div>
  );
}

export function SettingsFields({ before }: { before?: Pool }) {
  const retention = before?.retention ?? DAY;
  const periods = [...new Set([retention || DAY, HOUR, DAY, 3 * DAY, 7 * DAY, 14 * DAY, 30 * DAY])].sort(
    (a, b) => a - b,
  );
  return (
    <>
      <div class="fields">
        <SelectField
          label="Bin retention"
          name="retention"
          hint="Keeps deleted volumes."
          defaultValue={`${retention}`}
          options={[["0", "Off"], ...periods.map(durationOption)]}
        />
        <NumberField
          label="Over-commit limit"
          name="over_commit"
          hint="Provisioned size ÷ capacity."
          placeholder="None"
          min={0.01}
          max={10_000}
          step="any"
          defaultValue={before?.over_commit?.toString()}
        />
      </div>
      <EncryptField label="Encrypt new volumes" before={before?.encrypt} />
    </>
  );
}

export const settingsOf = (values: Values): PoolSettings => ({
  retention: values.number("retention"),
  over_commit: values.number("over_commit"),
  encrypt: values.checked("encrypt"),
});

/** Leaves out what the user has not changed, so that it cannot undo another administrator's change. */
export function changesFrom<T extends object>(before: T, after: T): Partial<T> {
  const changed = Object.entries(after).filter(
    ([key, value]) => value !== undefined && value !== before[key as keyof T],
  );
  return Object.fromEntries(changed) as Partial<T>;
}
