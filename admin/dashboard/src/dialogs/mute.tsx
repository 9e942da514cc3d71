// Muting a health check for a time.
import { send } from "../api/client";
import type { Problem } from "../api/schema";
import { FormDialog } from "../components/dialog";
import { durationOption, SelectField, TextField, type Values } from "../components/form";
import { Named } from "../components/named";
import { DAY, HOUR, sentence } from "../format";

export const checkOf = ({ code, subject }: Problem) => ({ code, subject: subject || undefined });

export function MuteDialog({ problem }: { problem: Problem }) {
  async function mute(values: Values) {
    await send("POST", "/health/mute", {
      ...checkOf(problem),
      seconds: values.number("seconds"),
      reason: values.optional("reason"),
    });
    return `Muted ${problem.code}.`;
  }
  return (
    <FormDialog title={`Mute ${problem.code}`} verb="Mute" action={mute}>
      <p>
        <Named text={sentence(problem.what)} /> While it is muted, this problem does not count towards the cluster's
        health.
      </p>
      <SelectField label="Duration" name="seconds" options={[HOUR, 4 * HOUR, DAY, 7 * DAY].map(durationOption)} />
      <TextField label="Reason" name="reason" placeholder="Optional" />
    </FormDialog>
  );
}
