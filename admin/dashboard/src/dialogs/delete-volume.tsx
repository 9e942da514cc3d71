// Deleting a volume, into the bin or permanently.
import { useState } from "preact/hooks";
import { send, volumePath } from "../api/client";
import type { Snapshot, Volume, VolumeDetail } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { durationOption, SelectField } from "../components/form";
import { bytes, count, DAY, duration } from "../format";
import { useSession } from "../state/authentication";
import { navigate } from "../state/route";

const MAX_NAMED_SNAPSHOTS = 10;

function SnapshotNames({ snapshots }: { snapshots: Snapshot[] }) {
  if (snapshots.length === 0) return null;
  return (
    <ul class="bullets">
      {snapshots.slice(0, MAX_NAMED_SNAPSHOTS).map(({ id, name }) => (
        <li key={id}>
          Snapshot <Name>{name}</Name>
        </li>
      ))}
      {snapshots.length > MAX_NAMED_SNAPSHOTS && (
        <li>{count(snapshots.length - MAX_NAMED_SNAPSHOTS, "more snapshot")}</li>
      )}
    </ul>
  );
}

/** Snapshots are deleted only if the user was told that there are some. */
export function deleteVolume({ id, snapshots }: Volume, retention?: number) {
  const query = new URLSearchParams({ snapshots: String(snapshots > 0) });
  if (retention !== undefined) query.set("retention", `${retention}`);
  return send("DELETE", `${volumePath(id)}?${query.toString()}`);
}

export function RetentionField({ suggested, onChange }: { suggested: number; onChange: (seconds: number) => void }) {
  const periods = [...new Set([suggested, DAY, 7 * DAY, 30 * DAY])].sort((a, b) => a - b);
  return (
    <SelectField
      label="Time in the bin"
      name="retention"
      defaultValue={`${suggested}`}
      options={[...periods.map(durationOption), ["0", "None: delete permanently"]]}
      onChange={(value) => onChange(Number(value))}
    />
  );
}

export function DeleteVolumeDialog({ detail }: { detail: VolumeDetail }) {
  const { volume, snapshots, clones } = detail;
  const { change_cluster } = useSession();
  // Administrators can choose, so their default is recoverable even if the pool's is not.
  const suggested = change_cluster ? detail.retention || DAY : detail.retention;
  const [retention, setRetention] = useState(suggested);

  async function remove() {
    // A time that is sent is a promise, which holds even when the pool runs out of space.
    await deleteVolume(volume, retention === detail.retention ? undefined : retention);
    navigate("#/volumes");
    return retention > 0 ? `Moved ${volume.name} to the bin.` : `Deleted volume ${volume.name}.`;
  }

  const subject = (
    <>
      <Name>{volume.name}</Name> ({bytes(volume.size)})
      {snapshots.length > 0 && ` and its ${count(snapshots.length, "snapshot")}`}
    </>
  );
  const loses = retention === 0 && (
    <>
      All data of {subject} will be lost.
      <SnapshotNames snapshots={snapshots} />
    </>
  );
  return (
    <FormDialog
      title="Delete the volume"
      verb={retention > 0 ? "Move to bin" : "Delete permanently"}
      action={remove}
      loses={loses}
    >
      {change_cluster && <RetentionField suggested={suggested} onChange={setRetention} />}
      {retention > 0 && (
        <div>
          An administrator can restore {subject} for up to {duration(retention)}. After that, the data will be lost.
          <SnapshotNames snapshots={snapshots} />
        </div>
      )}
      {clones > 0 && <p>This does not affect its {count(clones, "clone")}.</p>}
    </FormDialog>
  );
}
