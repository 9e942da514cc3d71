// Taking snapshots of the selected volumes, setting their QoS, and deleting them.
import { useState } from "preact/hooks";
import { send, volumePath } from "../api/client";
import type { Volume } from "../api/schema";
import { runBatch, VolumeNames } from "../components/batch";
import { FormDialog } from "../components/dialog";
import { TextField, type Values } from "../components/form";
import { count, DAY, duration } from "../format";
import { useSession } from "../state/authentication";
import { deleteVolume, RetentionField } from "./delete-volume";
import { QosFields, qosValues } from "./qos";

export function SnapshotManyDialog({ volumes }: { volumes: Volume[] }) {
  const title = `Take snapshots of ${count(volumes.length, "volume")}`;
  const take = (values: Values) =>
    runBatch(title, volumes, ({ id }) => send("POST", `${volumePath(id)}/snapshots`, { name: values.text("name") }));
  return (
    <FormDialog title={title} verb="Take snapshots" action={take}>
      <VolumeNames volumes={volumes} />
      <p>Each snapshot is crash-consistent, but they are not taken at the same moment.</p>
      <TextField label="Name" name="name" required />
    </FormDialog>
  );
}

export function QosManyDialog({ volumes }: { volumes: Volume[] }) {
  const title = `Set the QoS of ${count(volumes.length, "volume")}`;
  const save = (values: Values) =>
    runBatch(title, volumes, ({ id }) => send("PUT", `${volumePath(id)}/qos`, qosValues(values, {})));
  return (
    <FormDialog title={title} verb="Save" action={save}>
      <VolumeNames volumes={volumes} />
      <p>These values replace all QoS settings of each volume, including bursts.</p>
      <QosFields qos={{}} />
    </FormDialog>
  );
}

export function DeleteManyDialog({ volumes }: { volumes: Volume[] }) {
  const { change_cluster } = useSession();
  const [retention, setRetention] = useState(change_cluster ? 7 * DAY : 0);
  const title = `Delete ${count(volumes.length, "volume")}`;
  const remove = () =>
    runBatch(title, volumes, (volume) => deleteVolume(volume, change_cluster ? retention : undefined));
  const names = <VolumeNames volumes={volumes} />;
  return (
    <FormDialog
      title={title}
      verb={retention > 0 ? "Move to bin" : change_cluster ? "Delete permanently" : "Delete"}
      action={remove}
      loses={
        retention === 0 && (
          <>
            All data of these volumes will be lost
            {!change_cluster && ", unless an administrator restores them from the bin in time"}: {names}
          </>
        )
      }
      confirm={title.toLowerCase()}
    >
      {change_cluster && <RetentionField suggested={7 * DAY} onChange={setRetention} />}
      {retention > 0 && (
        <div>
          An administrator can restore these volumes for {duration(retention)}. After that, their data will be lost.
          {names}
        </div>
      )}
    </FormDialog>
  );
}
