// The actions that a mirror's role and state allow, and advice on a state that needs a decision.
import { send } from "../api/client";
import type { MirrorDetail } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { ActionButton } from "../components/toast";
import { DisableMirrorDialog, EditMirrorDialog, type MirrorProps, startProcedure } from "../dialogs/mirror";
import { DemoteDialog, FailbackDialog, FailoverDialog, ResyncDialog, SwitchoverDialog } from "../dialogs/mirror-roles";
import { words } from "../format";

export function nextStep({ mirror: { state, role, peer, paused }, superseded }: MirrorDetail): string | undefined {
  const steps: Record<string, string | undefined> = {
    "split-brain": superseded
      ? `Both sides accept writes, because ${peer} has taken over. Fail back to continue with its data.`
      : `Both sides accept writes. To continue with this side's data, fail back on ${peer}, or demote and resync it.`,
    diverged: `The sides have different writes. Resync ${role === "primary" ? `on ${peer}` : "the side that gives up its own"}.`,
    "no-primary": "Neither side accepts writes. Fail over on the side whose data you want to keep.",
    "handed-over": "The replica has all writes, so a failover there loses nothing.",
    orphaned: "The primary has disabled this mirror. Disable it here to release the volumes.",
    mirroring: paused ? "The mirror is paused, so new writes do not reach the replica." : undefined,
  };
  return steps[state];
}

/** The actions that leave the roles as they are. */
export function RoutineActions({ detail }: MirrorProps) {
  const { mirror } = detail;
  const verb = mirror.paused ? "resume" : "pause";
  const isMirroring = mirror.state === "mirroring";
  return (
    <div class="row">
      {mirror.role === "primary" && (
        <>
          {isMirroring && (
            <ActionButton run={() => startProcedure(mirror, { procedure: "sync" })} done="Started the sync.">
              Sync now
            </ActionButton>
          )}
          <ActionButton run={() => send("POST", `/mirrors/${mirror.id}/${verb}`)} done={`${words(verb)}d the mirror.`}>
            {words(verb)}
          </ActionButton>
          <DialogButton class="small" dialog={<EditMirrorDialog detail={detail} />}>
            Edit
          </DialogButton>
        </>
      )}
      {isMirroring && (
        <ActionButton run={() => send("POST", `/mirrors/${mirror.id}/verify`)} done="Started the verification.">
          Verify
        </ActionButton>
      )}
    </div>
  );
}

export function RoleActions({ detail }: MirrorProps) {
  const { role, state } = detail.mirror;
  const follows = role === "replica" || role === "demoted";
  const hasDiverged = state === "split-brain" || state === "diverged";
  return (
    <>
      {["mirroring", "handing-over", "handed-over"].includes(state) && (
        <DialogButton dialog={<SwitchoverDialog detail={detail} />}>Switch over</DialogButton>
      )}
      {hasDiverged && (detail.superseded || role === "replica") && (
        <DialogButton class="primary" dialog={<FailbackDialog detail={detail} />}>
          Fail back
        </DialogButton>
      )}
      {hasDiverged && role === "primary" && (
        <DialogButton dialog={<DemoteDialog detail={detail} />}>Demote</DialogButton>
      )}
      {follows && state !== "orphaned" && <DialogButton dialog={<ResyncDialog detail={detail} />}>Resync</DialogButton>}
      {follows && (
        <DialogButton class="danger" dialog={<FailoverDialog detail={detail} />}>
          Fail over
        </DialogButton>
      )}
      <DialogButton class="danger" dialog={<DisableMirrorDialog detail={detail} />}>
        Disable
      </DialogButton>
    </>
  );
}
