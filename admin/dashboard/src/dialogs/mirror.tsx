// Enabling, changing and disabling mirrors.
import { useState } from "preact/hooks";
import { send } from "../api/client";
import { usePoll } from "../api/poll";
import type { Mirror, MirrorDetail, MirrorProcedure, Pairings } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { DurationField, secondsOf } from "../components/duration-field";
import { Checkbox, NumberField, SelectField, TextField, type Values } from "../components/form";
import { Notice } from "../components/indicators";
import { Named } from "../components/named";
import { VolumePicker } from "../components/pickers";
import { Loaded } from "../components/states";
import { count, time } from "../format";
import { navigate } from "../state/route";

export interface MirrorProps {
  detail: MirrorDetail;
}

export async function startProcedure(mirror: Mirror, procedure: MirrorProcedure) {
  await send("POST", `/mirrors/${mirror.id}/procedures`, procedure);
  return "Started. The list of tasks shows the result.";
}

export const Members = ({ detail }: MirrorProps) => <Named text={detail.volumes.map(({ name }) => name).join(", ")} />;

function SettingsFields({ rpo, keep, withPool }: { rpo: number; keep: number; withPool: boolean }) {
  return (
    <>
      <DurationField label="RPO" name="rpo" seconds={rpo} />
      <small>The recovery point objective is the longest period whose writes a failover may lose.</small>
      <div class="fields">
        <NumberField label="Points to keep" name="keep" min={1} max={100} defaultValue={`${keep}`} required />
        {withPool && <TextField label="Pool on the peer" name="pool" placeholder="Optional" />}
      </div>
    </>
  );
}

const settingsOf = (values: Values) => ({
  rpo_seconds: secondsOf(values, "rpo"),
  keep: values.number("keep"),
  pool: values.optional("pool"),
});

/** Without `volumes`, the user picks them. */
export function EnableMirrorDialog({ volumes }: { volumes?: string[] }) {
  const pairings = usePoll<Pairings>("/mirror-pairings", 30);
  async function enable(values: Values) {
    await send("POST", "/mirrors", {
      volumes: volumes ?? values.all("volumes"),
      group: values.optional("group"),
      peer: values.text("peer"),
      ...settingsOf(values),
    });
    navigate("#/mirrors");
    return "Asking the peer to create the replicas.";
  }
  return (
    <FormDialog
      title={`Mirror ${volumes ? count(volumes.length, "volume") : "volumes"}`}
      verb="Start mirroring"
      action={enable}
      disabled={!pairings.data?.peers.length}
    >
      <Loaded from={pairings}>
        {({ peers }) =>
          peers.length > 0 ? (
            <SelectField label="Peer" name="peer" options={peers.map((peer) => peer.name)} />
          ) : (
            <Notice tone="info">Pair this cluster with another one on the Mirrors page first.</Notice>
          )
        }
      </Loaded>
      {!volumes && <VolumePicker />}
      {volumes?.length !== 1 && (
        <TextField
          label="Group name"
          name="group"
          hint="With a name, the volumes stay consistent and fail over together. Otherwise each gets its own mirror."
        />
      )}
      <SettingsFields rpo={30} keep={1} withPool />
    </FormDialog>
  );
}

export function EditMirrorDialog({ detail: { mirror, keep, points } }: MirrorProps) {
  async function review(values: Values) {
    const settings = settingsOf(values);
    const save = () => send("PUT", `/mirrors/${mirror.id}`, settings).then(() => "Changed the mirror.");
    const dropped = points.filter((point) => point.on_peer !== false).slice(settings.keep);
    if (settings.keep >= keep || !dropped[0]) return save();
    const loses = `Both sides will delete ${count(dropped.length, "point")}, from ${time(dropped[0].taken_at)} and earlier.`;
    return <FormDialog title="Keep fewer points" verb="Delete points" action={save} loses={loses} />;
  }
  return (
    <FormDialog title="Edit the mirror" verb="Save" action={review}>
      <SettingsFields
        rpo={mirror.rpo_seconds}
        keep={keep}
        withPool={mirror.lag_seconds === null && mirror.transferred === null}
      />
    </FormDialog>
  );
}

export function DisableMirrorDialog({ detail }: MirrorProps) {
  const { mirror, points } = detail;
  const [deleteReplica, setDeleteReplica] = useState(false);
  const isSource = mirror.role === "primary" || mirror.role === "ended";
  async function disable(values: Values) {
    const started = await startProcedure(mirror, {
      procedure: "disable",
      delete_replica: deleteReplica,
      force: values.checked("force"),
    });
    navigate("#/mirrors");
    return started;
  }
  const loses = (
    <>
      Mirroring of <Members detail={detail} /> ends, and this side's {count(points.length, "point")} will be lost.
      Enabling it again copies all data.
      {deleteReplica && ` The replica on ${mirror.peer} goes to the bin there, and is lost when that expires.`}
    </>
  );
  return (
    <FormDialog title="Disable the mirror" verb="Disable mirror" action={disable} loses={loses}>
      {isSource ? (
        <p>
          The volumes here keep their data. Unless it is deleted, the replica stays until the mirror is disabled on{" "}
          <Name>{mirror.peer}</Name> too.
        </p>
      ) : (
        <p>
          {points[0]
            ? `The volumes here become writable, with their data as of ${time(points[0].taken_at)}.`
            : "The data of an unfinished copy is discarded."}
        </p>
      )}
      {mirror.role === "primary" && (
        <Checkbox label="Also delete the replica" name="delete_replica" onChange={setDeleteReplica} />
      )}
      {!isSource && mirror.state !== "orphaned" && (
        <Checkbox
          label="The primary is lost"
          name="force"
          hint="Otherwise, disable the mirror on the primary first."
          required
        />
      )}
    </FormDialog>
  );
}
