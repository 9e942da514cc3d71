// The buttons that protect one volume or a selection of them.
import type { Volume } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { BackUpDialog } from "../dialogs/backup";
import { EnableMirrorDialog } from "../dialogs/mirror";
import { ProjectBackUpDialog } from "../dialogs/project-backup";
import { useSession } from "../state/authentication";

export function ProtectButtons({ volumes, ...button }: { volumes: Volume[]; class?: string }) {
  const { change_cluster } = useSession();
  const ids = volumes.map((volume) => volume.id);
  return (
    <>
      <DialogButton
        {...button}
        dialog={change_cluster ? <BackUpDialog volumes={ids} /> : <ProjectBackUpDialog volumes={volumes} />}
      >
        Back up
      </DialogButton>
      {change_cluster && (
        <DialogButton {...button} dialog={<EnableMirrorDialog volumes={ids} />}>
          Mirror
        </DialogButton>
      )}
    </>
  );
}
