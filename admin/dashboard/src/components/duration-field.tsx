// A span of time, as a number and a unit.
import { DAY, HOUR } from "../format";
import { NumberField, SelectField, type Values } from "./form";

const UNITS: [number, string][] = [
  [DAY, "days"],
  [HOUR, "hours"],
  [60, "minutes"],
  [1, "seconds"],
];

export function DurationField({ label, name, seconds }: { label: string; name: string; seconds: number }) {
  const unit = UNITS.find(([length]) => seconds % length === 0)?.[0] ?? 1;
  return (
    <div class="fields">
      <NumberField label={label} name={name} min={1} defaultValue={`${seconds / unit}`} required />
      <SelectField
        label={`${label} unit`}
        name={`${name}_unit`}
        defaultValue={`${unit}`}
        options={UNITS.map(([length, word]) => [`${length}`, word])}
      />
    </div>
  );
}

/** Returns undefined if the form has no such field. */
export const secondsOf = (values: Values, name: string) =>
  values.number(name) * values.number(`${name}_unit`) || undefined;
