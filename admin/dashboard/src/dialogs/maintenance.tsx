// Putting a host into maintenance.
import { send } from "../api/client";
import { hostPath } from "../api/hosts";
import { FormDialog, Name } from "../components/dialog";
import { Checkbox, durationOption, SelectField, type Values } from "../components/form";
import { DAY, HOUR } from "../format";

export const maintenancePath = (host: string) => `${hostPath(host)}/maintenance`;

export function MaintenanceDialog({ host }: { host: string }) {
  async function enter(values: Values) {
    await send("PUT", maintenancePath(host), { seconds: values.number("seconds"), force: values.checked("force") });
    return `Started the maintenance of ${host}.`;
  }
  return (
    <FormDialog title="Host maintenance" verb="Start maintenance" action={enter}>
      <p>
        Primaries move away from <Name>{host}</Name>, and its data is not rebuilt elsewhere while it is stopped.
        Attachments do not move, so migrate the guests of its gateway first.
      </p>
      <SelectField label="Duration" name="seconds" options={[HOUR, 4 * HOUR, DAY, 7 * DAY].map(durationOption)} />
      <Checkbox label="Force it, even if the metadata service could lose its majority" name="force" />
    </FormDialog>
  );
}
