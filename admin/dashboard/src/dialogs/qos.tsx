// Editing a volume's limits and share.
import { send, volumePath } from "../api/client";
import type { VolumeDetail } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { NumberField, type Values } from "../components/form";
import { MIB } from "../format";

const COMMON_SETTINGS = [
  { name: "total_iops_sec", label: "Total IOPS", scale: 1, unset: "No limit" },
  { name: "total_bytes_sec", label: "Total MiB/s", scale: MIB, unset: "No limit" },
  { name: "read_iops_sec", label: "Read IOPS", scale: 1, unset: "No limit" },
  { name: "read_bytes_sec", label: "Read MiB/s", scale: MIB, unset: "No limit" },
  { name: "write_iops_sec", label: "Write IOPS", scale: 1, unset: "No limit" },
  { name: "write_bytes_sec", label: "Write MiB/s", scale: MIB, unset: "No limit" },
  { name: "reserved_iops_sec", label: "Reserved IOPS", scale: 1, unset: "None" },
  { name: "weight", label: "Share weight", scale: 1, unset: "1000" },
];

/** Returns a setting's label, and the number of the API's units in one displayed unit. */
export const qosSetting = (name: string) =>
  COMMON_SETTINGS.find((setting) => setting.name === name) ?? { name, label: name, scale: 1, unset: "None" };

type Qos = VolumeDetail["qos"];

/** The request replaces all settings, so those that were set elsewhere, such as bursts, also get a field. */
const settingsFor = (qos: Qos) =>
  [...new Set([...COMMON_SETTINGS.map(({ name }) => name), ...Object.keys(qos)])].map(qosSetting);

export function QosFields({ qos }: { qos: Qos }) {
  return (
    <div class="fields">
      {settingsFor(qos).map(({ name, label, scale, unset }) => (
        <NumberField
          key={name}
          name={name}
          label={label}
          placeholder={unset}
          step={scale > 1 ? "any" : undefined}
          defaultValue={qos[name] ? `${qos[name] / scale}` : ""}
        />
      ))}
    </div>
  );
}

export function qosValues(values: Values, before: Qos): Qos {
  const entries = settingsFor(before).map(({ name, scale }) => [name, Math.ceil(values.number(name) * scale)] as const);
  return Object.fromEntries(entries.filter(([, value]) => value > 0));
}

export function QosDialog({ detail: { volume, qos } }: { detail: VolumeDetail }) {
  async function save(values: Values) {
    await send("PUT", `${volumePath(volume.id)}/qos`, qosValues(values, qos));
    return "Saved the QoS settings.";
  }
  return (
    <FormDialog title="Quality of service" verb="Save" action={save}>
      <p>
        Requests to <Name>{volume.name}</Name> above a limit wait. Clear a field to remove its setting.
      </p>
      <QosFields qos={qos} />
    </FormDialog>
  );
}
