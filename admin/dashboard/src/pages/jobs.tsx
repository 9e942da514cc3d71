// Background jobs and their progress.
import { send } from "../api/client";
import type { Job } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Bar, StateBadge } from "../components/indicators";
import { Page } from "../components/layout";
import { Named } from "../components/named";
import { PagedList } from "../components/paged-list";
import { Empty } from "../components/states";
import { ActionButton } from "../components/toast";
import { CancelJobDialog } from "../dialogs/cancel-job";
import { bytes, count, duration, number, sentence, words } from "../format";
import { VolumeLink } from "../panels/volume-columns";
import { useSession } from "../state/authentication";

function progress({ id, done, total, unit, seconds_left, note, source }: Job) {
  return (
    <div class="stack tight">
      <Bar role="progressbar" label={`Progress of job.${id}`} value={done} total={total} />
      <small>
        {unit === "bytes"
          ? `${bytes(done)} of ${bytes(total)}`
          : `${number(done)} of ${count(total, "PG copy", "PG copies")}`}
        {seconds_left !== null && ` · ${duration(seconds_left)} left`}
        {note && <Named text={` · ${sentence(note)}`} />}
      </small>
      {source && (
        <small>
          The volume depends on <bdi>{source}</bdi> until the job has finished.
        </small>
      )}
    </div>
  );
}

function actions(job: Job) {
  if (job.state === "ending" || job.state === "failed") return null;
  const verb = job.paused ? "resume" : "pause";
  return (
    <>
      <ActionButton
        run={() => send("POST", `/jobs/${job.id}/${verb}`)}
        done={`${job.paused ? "Resumed" : "Paused"} job.${job.id}.`}
      >
        {words(verb)}
      </ActionButton>
      {!job.source && (
        <DialogButton class="small danger" dialog={<CancelJobDialog job={job} />}>
          Cancel
        </DialogButton>
      )}
    </>
  );
}

export function JobsPage() {
  const { change_cluster } = useSession();
  return (
    <Page title="Jobs">
      <PagedList<Job>
        path="/jobs"
        noun="jobs"
        empty={
          <Empty icon="job" title="No jobs">
            Draining, migrating, flattening and zeroing show their progress here.
          </Empty>
        }
        columns={[
          {
            title: "Job",
            cell: (job) => (
              <>
                {job.source ? "Import" : words(job.kind)} <small>job.{job.id}</small>
              </>
            ),
          },
          {
            title: "Subject",
            cell: (job) =>
              job.volume ? <VolumeLink id={job.volume} name={job.subject} /> : <Named text={job.subject} />,
          },
          { title: "State", cell: (job) => <StateBadge state={job.paused ? "paused" : job.state} /> },
          { title: "Progress", kind: "text", cell: progress },
          { title: "Actions", kind: "actions", cell: actions, hidden: !change_cluster },
        ]}
      />
    </Page>
  );
}
