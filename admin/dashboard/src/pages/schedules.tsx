// Schedules of snapshots and backups.
import { send } from "../api/client";
import type { Schedule } from "../api/schema";
import { StateBadge } from "../components/indicators";
import { Page } from "../components/layout";
import { PagedList } from "../components/paged-list";
import { Empty } from "../components/states";
import { ActionButton } from "../components/toast";
import { capitalize, sentence, time, words } from "../format";
import { useSession } from "../state/authentication";

function nameCell({ id, action, target, peer, error }: Schedule) {
  return (
    <>
      <bdi>{id}</bdi>
      <p class="muted">
        {words(action)}s of <bdi>{target}</bdi>
        {peer && `, from peer ${peer}`}
      </p>
      {error && <p>{sentence(error)}</p>}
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

function actions({ id, state, of_metadata }: Schedule) {
  // Only an administrator's certificate may change where and when the metadata is saved.
  if (of_metadata) return null;
  const verb = state === "paused" ? "resume" : "pause";
  return (
    <ActionButton
      run={() => send("POST", `/schedules/${encodeURIComponent(id)}/${verb}`)}
      done={`${words(verb)}d schedule ${id}.`}
    >
      {words(verb)}
    </ActionButton>
  );
}

export function SchedulesPage() {
  const { change_cluster } = useSession();
  return (
    <Page title="Schedules">
      <PagedList<Schedule>
        path="/schedules"
        noun="schedules"
        empty={
          <Empty icon="schedule" title="No schedules">
            Take snapshots or backups regularly with <code>ashlar schedule create</code>.
          </Empty>
        }
        columns={[
          { title: "Schedule", kind: "text", cell: nameCell },
          { title: "State", cell: (schedule) => <StateBadge state={schedule.state} /> },
          { title: "Policy", kind: "text", cell: policyCell },
          { title: "Last success", cell: (schedule) => time(schedule.last_success_at) },
          { title: "Next run", cell: (schedule) => time(schedule.next_run_at) },
          { title: "Actions", kind: "actions", cell: actions, hidden: !change_cluster },
        ]}
      />
    </Page>
  );
}
