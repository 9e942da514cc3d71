// Changing the roles of a mirror's two sides.
import { useState } from "preact/hooks";
import { usePoll } from "../api/poll";
import type { FailoverLoss } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { Checkbox, type Option, SelectField, type Values } from "../components/form";
import { Loaded } from "../components/states";
import { bytes, time } from "../format";
import { Members, type MirrorProps, startProcedure } from "./mirror";

const Fence = () => (
  <Checkbox
    label="Disconnect clients"
    name="force"
    hint="Clients in this cluster get I/O errors, and lose what they have not written yet. Otherwise, detach the volumes first."
  />
);

export function PointField({ detail, onChange }: MirrorProps & { onChange?: (point: string) => void }) {
  const older = detail.points.slice(1).map(({ id, taken_at }): Option => [id, time(taken_at)]);
  return <SelectField label="Point" name="point" options={[["", "The newest"], ...older]} onChange={onChange} />;
}

export function SwitchoverDialog({ detail }: MirrorProps) {
  const { mirror } = detail;
  const isInbound = mirror.role === "replica";
  const start = (values: Values) =>
    startProcedure(
      mirror,
      isInbound ? { procedure: "take_over" } : { procedure: "hand_over", force: values.checked("force") },
    );
  return (
    <FormDialog title="Switch over" verb="Start switchover" action={start}>
      <p>
        {isInbound ? "This cluster" : <Name>{mirror.peer}</Name>} becomes the primary of <Members detail={detail} />,
        and no write is lost. Both clusters must be up.
        {isInbound && ` Detach the volumes on ${mirror.peer} first.`}
      </p>
      {!isInbound && <Fence />}
    </FormDialog>
  );
}

export function FailoverDialog({ detail }: MirrorProps) {
  const { mirror, points } = detail;
  const [point, setPoint] = useState<string>();
  const loss = usePoll<FailoverLoss>(`/mirrors/${mirror.id}/loss${point ? `?point=${point}` : ""}`, 10);
  const since = points.find(({ id }) => id === point)?.taken_at ?? loss.data?.since ?? null;
  const unsent = loss.data?.bytes ?? null;
  const loses = since !== null && (
    <>
      Everything written to <Members detail={detail} /> on <Name>{mirror.peer}</Name> after {time(since)} will be
      missing.{" "}
      {unsent === null
        ? "The amount is unknown."
        : `The peer is up, and counts ${bytes(unsent)} so far. A switchover would lose nothing.`}
    </>
  );
  const start = () => startProcedure(mirror, { procedure: "failover", force: since !== null, point });
  return (
    <FormDialog
      title="Fail over"
      verb="Start failover"
      action={start}
      loses={loses}
      confirm="fail over"
      disabled={!loss.data}
    >
      <p>
        This cluster becomes the primary. That does not stop the clients of <Name>{mirror.peer}</Name>, so make sure
        that they are off.
      </p>
      <PointField detail={detail} onChange={(id) => setPoint(id || undefined)} />
      <Loaded from={loss}>{() => since === null && <p>All writes have arrived, so nothing is lost.</p>}</Loaded>
    </FormDialog>
  );
}

const replaced = ({ detail }: MirrorProps) => (
  <>
    The data of <Name>{detail.mirror.peer}</Name> replaces the contents of <Members detail={detail} /> here. Writes that
    never reached the peer remain only in snapshots whose names begin with “diverged”.
  </>
);

export function FailbackDialog({ detail }: MirrorProps) {
  const start = (values: Values) =>
    startProcedure(detail.mirror, {
      procedure: "failback",
      force: values.checked("force"),
      resync_only: values.checked("resync_only"),
    });
  return (
    <FormDialog title="Fail back" verb="Start failback" action={start} loses={replaced({ detail })}>
      <p>
        This cluster catches up, and becomes the primary again. For that last step, the volumes must be detached on the
        peer.
      </p>
      <Checkbox
        label="Only catch up"
        name="resync_only"
        hint="The peer's clients keep running, and you switch over later."
      />
      <Fence />
    </FormDialog>
  );
}

export function DemoteDialog({ detail }: MirrorProps) {
  const start = (values: Values) =>
    startProcedure(detail.mirror, { procedure: "demote", force: values.checked("force") });
  return (
    <FormDialog title="Demote this side" verb="Stop writes" action={start}>
      <p>
        This cluster stops accepting writes to <Members detail={detail} />, and keeps the data. Resync next to follow
        the peer.
      </p>
      <Fence />
    </FormDialog>
  );
}

export function ResyncDialog({ detail }: MirrorProps) {
  const start = (values: Values) =>
    startProcedure(detail.mirror, { procedure: "resync", full: values.checked("full") });
  return (
    <FormDialog title="Resync this side" verb="Start resync" action={start} loses={replaced({ detail })}>
      <Checkbox
        label="Copy all data"
        name="full"
        hint="Repairs a replica that has failed its verification. It cannot fail over until the copy is complete."
      />
    </FormDialog>
  );
}
