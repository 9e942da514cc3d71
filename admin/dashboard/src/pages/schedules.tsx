// Schedules of snapshots, backups and tiering.
import { send } from "../api/client";
import type { Schedule } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { StateBadge } from "../components/indicators";
import { Page } from "../components/layout";
import { Named } from "../components/named";
import { PagedList } from "../components/paged-list";
import { Empty } from "../components/states";
import { ActionButton } from "../components/toast";
import { CreateScheduleDialog, DeleteScheduleDialog, EditScheduleDialog, schedulePath } from "../dialogs/schedule";
import { capitalize, sentence, time, words } from "../format";
import { useSession } from "../state/authentication";

function nameCell({ id, action, target, peer, error }: Schedule) {
  return (
    <>
      <bdi>{id}</bdi>
      <p class="muted">
        {words(action)}s of <Named text={target} />
        {peer && `, from peer ${peer}`}
      </p>
      {error && (
        <p>
          <Named text={sentence(error)} />
        </p>
      )}
    </>
  );
}

function policyCell({ timing, time_zone, keep }: Schedule) {
  return (
    <>
      {capitalize(timing)} <small>{time_zone}</small>
      <p class="muted">Keeps {keep}</p>
    </>
  );
}

function runsCell({ last_success_at, next_run_at }: Schedule) {
  return (
    <>
      {time(next_run_at)}
      <p class="muted">{last_success_at ? `Succeeded ${time(last_success_at)}` : "No success yet"}</p>
    </>
  );
}

function actions(schedule: Schedule) {
  const { id, state, peer, next_run_at } = schedule;
  const path = schedulePath(schedule);
  const verb = state === "paused" ? "Resume" : "Pause";
  return (
    <div class="stack tight">
      <div>
        {next_run_at !== null && (
          <ActionButton run={() => send("POST", `${path}/run`)} done={`Requested a run of schedule ${id}.`}>
            Run now
          </ActionButton>
        )}
        <ActionButton run={() => send("PUT", path, { paused: state !== "paused" })} done={`${verb}d schedule ${id}.`}>
          {verb}
        </ActionButton>
      </div>
      <div>
        <DialogButton class="small" dialog={<EditScheduleDialog schedule={schedule} />}>
          Edit
        </DialogButton>
        {!peer && (
          <DialogButton class="small danger" dialog={<DeleteScheduleDialog schedule={schedule} />}>
            Delete
          </DialogButton>
        )}
      </div>
    </div>
  );
}

export function SchedulesPage() {
  const { change_cluster } = useSession();
  return (
    <Page
      title="Schedules"
      actions={
        change_cluster && (
          <DialogButton class="primary" dialog={<CreateScheduleDialog />}>
            Create schedule
          </DialogButton>
        )
      }
    >
      <PagedList<Schedule>
        path="/schedules"
        noun="schedules"
        empty={
          <Empty icon="schedule" title="No schedules">
            A schedule takes snapshots or backups regularly, and deletes the old ones.
          </Empty>
        }
        columns={[
          { title: "Schedule", kind: "text", cell: nameCell },
          { title: "State", cell: (schedule) => <StateBadge state={schedule.state} /> },
          { title: "Policy", kind: "text", cell: policyCell },
          { title: "Next run", cell: runsCell },
          { title: "Actions", kind: "actions", cell: actions, hidden: !change_cluster },
        ]}
      />
    </Page>
  );
}
