// The progress and results of backups, restores and the procedures of mirrors.
import { useEffect, useRef } from "preact/hooks";
import { changeCount, send } from "../api/client";
import { usePoll } from "../api/poll";
import type { ProtectionTask, TaskAction, TaskState } from "../api/schema";
import { DialogButton, FormDialog } from "../components/dialog";
import { Badge, Bar, type Tone } from "../components/indicators";
import { Card } from "../components/layout";
import { Named } from "../components/named";
import { Table } from "../components/table";
import { ActionButton } from "../components/toast";
import { bytes, sentence, time, words } from "../format";
import { useSession } from "../state/authentication";

const SUCCESSES_SHOWN = 3;

const TITLES: Record<TaskAction, string> = {
  backup: "Back up",
  restore: "Restore to",
  verify: "Verify a backup of",
  "delete-backup": "Delete a backup of",
  enable: "Mirror",
  sync: "Sync",
  compare: "Verify the mirror",
  switchover: "Switch over",
  failover: "Fail over",
  failback: "Fail back",
  demote: "Demote",
  resync: "Resync",
  disable: "Disable the mirror",
};

const TONES: Partial<Record<TaskState, Tone>> = {
  running: "info",
  cancelling: "info",
  done: "ok",
  failed: "error",
  interrupted: "error",
};

export const isOfBackups = ({ action }: ProtectionTask) =>
  ["backup", "restore", "verify", "delete-backup"].includes(action);
const isActive = ({ state }: ProtectionTask) => state === "running" || state === "cancelling";

function interruption({ action }: ProtectionTask) {
  const advice =
    action === "restore"
      ? "Repeat the restore. Until then, a partly restored volume is named unfinished-restore-…, or cannot be attached."
      : "Check the result, and repeat the task if necessary.";
  return `Its API instance stopped, or lost the cluster. ${advice}`;
}

function progress(task: ProtectionTask) {
  if (task.state === "interrupted") return interruption(task);
  if (!isActive(task)) return <Named text={sentence(task.message ?? "")} />;
  const { done, total, note } = task.progress;
  return (
    <div class="stack tight">
      {total > 0 && <Bar role="progressbar" label="Progress" value={done} total={total} />}
      <small>
        {total > 0 ? `${bytes(done)} of ${bytes(total)}. ` : done > 0 && `${bytes(done)} so far. `}
        <Named text={sentence(note ?? (done + total > 0 ? "" : "working"))} />
      </small>
    </div>
  );
}

function actions(task: ProtectionTask) {
  const path = `/protection-tasks/${task.id}`;
  if (!isActive(task))
    return (
      <ActionButton run={() => send("DELETE", path)} done="Dismissed the task.">
        Dismiss
      </ActionButton>
    );
  const dialog = (
    <FormDialog
      title="Stop the task"
      verb="Stop task"
      action={() => send("POST", `${path}/cancel`).then(() => "Stopping the task.")}
    >
      <p>
        {task.action === "restore"
          ? "A new volume is deleted again. A partly overwritten one cannot be attached until you repeat the restore."
          : "The steps that are complete stay in effect."}
      </p>
    </FormDialog>
  );
  return (
    task.state === "running" && (
      <DialogButton class="small danger" dialog={dialog}>
        Stop
      </DialogButton>
    )
  );
}

export function ProtectionTasks({ only = () => true }: { only?: (task: ProtectionTask) => boolean }) {
  const { change_cluster } = useSession();
  const all = usePoll<ProtectionTask[]>("/protection-tasks").data?.filter(only);

  // A repository is polled seldom, so the page reloads when a task has ended.
  const ended = all
    ?.filter((task) => !isActive(task))
    .map((task) => task.id)
    .join();
  const known = useRef(ended);
  useEffect(() => {
    if (known.current !== undefined || ended) changeCount.set(changeCount.get() + 1);
    known.current = ended;
  }, [ended]);

  if (!all?.length) return null;
  const old = all.filter((task) => task.state === "done").slice(SUCCESSES_SHOWN);
  return (
    <Card title="Tasks">
      <Table
        label="Tasks"
        rows={all.filter((task) => !old.includes(task))}
        rowKey={(task) => task.id}
        columns={[
          {
            title: "Task",
            kind: "text",
            cell: ({ action, subject, user, started_at }) => (
              <>
                {TITLES[action]} <Named text={subject} />
                <p class="muted">
                  {time(started_at)} by <bdi>{user}</bdi>
                </p>
              </>
            ),
          },
          { title: "State", cell: ({ state }) => <Badge tone={TONES[state]}>{words(state)}</Badge> },
          { title: "Progress", kind: "text", cell: progress },
          { title: "Actions", kind: "actions", cell: actions, hidden: !change_cluster },
        ]}
      />
    </Card>
  );
}
