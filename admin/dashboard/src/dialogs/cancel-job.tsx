// Cancelling a job.
import { send } from "../api/client";
import type { Job } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";

export function CancelJobDialog({ job }: { job: Job }) {
  async function cancel() {
    await send("POST", `/jobs/${job.id}/cancel`);
    return `Cancelled job.${job.id}.`;
  }
  return (
    <FormDialog title={`Stop job.${job.id}`} verb="Stop the job" action={cancel}>
      <p>
        The {job.kind} job of <Name>{job.subject}</Name> stops.{" "}
        {job.unit === "copies"
          ? "The previous setting is restored, and the data moves back."
          : "The work that it has done so far is kept."}
      </p>
    </FormDialog>
  );
}
