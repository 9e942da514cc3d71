// The actions on the volumes that are selected in the list.
import type { Volume } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { DeleteManyDialog, QosManyDialog, SnapshotManyDialog } from "../dialogs/many-volumes";
import { EncryptDialog, LabelDialog, MoveDialog, RekeyDialog } from "../dialogs/volume-changes";
import { useSession } from "../state/authentication";
import { ProtectButtons } from "./protect-buttons";

/** A volume's own page has these too. */
export function AdministratorActions({ volumes }: { volumes: Volume[] }) {
  return (
    <>
      <DialogButton class="small" dialog={<LabelDialog volumes={volumes} />}>
        Labels
      </DialogButton>
      <DialogButton class="small" dialog={<MoveDialog volumes={volumes} />}>
        Move to pool
      </DialogButton>
      {volumes.every(({ encrypted }) => encrypted) ? (
        <DialogButton class="small" dialog={<RekeyDialog volumes={volumes} />}>
          Re-key
        </DialogButton>
      ) : (
        <DialogButton class="small" dialog={<EncryptDialog volumes={volumes} />}>
          Encrypt
        </DialogButton>
      )}
    </>
  );
}

export function VolumeSelection({ volumes }: { volumes: Volume[] }) {
  const { change_cluster } = useSession();
  return (
    <>
      <DialogButton class="small" dialog={<SnapshotManyDialog volumes={volumes} />}>
        Snapshot
      </DialogButton>
      <ProtectButtons volumes={volumes} class="small" />
      {change_cluster && (
        <>
          <DialogButton class="small" dialog={<QosManyDialog volumes={volumes} />}>
            QoS
          </DialogButton>
          <AdministratorActions volumes={volumes} />
        </>
      )}
      <DialogButton class="small danger" dialog={<DeleteManyDialog volumes={volumes} />}>
        Delete
      </DialogButton>
    </>
  );
}
