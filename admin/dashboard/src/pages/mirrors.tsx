// The peers of this cluster, and the mirrors that it shares with them.
import type { Mirror } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Page } from "../components/layout";
import { Named } from "../components/named";
import { PagedList } from "../components/paged-list";
import { Empty } from "../components/states";
import { EnableMirrorDialog } from "../dialogs/mirror";
import { count, duration, sentence, words } from "../format";
import { AchievedRpo, MirrorState } from "../panels/mirror-status";
import { PeersPanel } from "../panels/peers";
import { isOfBackups, ProtectionTasks } from "../panels/protection-tasks";
import { useSession } from "../state/authentication";

function nameCell({ id, name, volumes, error }: Mirror) {
  return (
    <>
      <a href={`#/mirrors/${id}`}>
        <Named text={name} />
      </a>{" "}
      {volumes > 1 && <small>{count(volumes, "volume")}</small>}
      {error && (
        <p class="muted">
          <Named text={sentence(error)} />
        </p>
      )}
    </>
  );
}

export function MirrorsPage() {
  const { change_cluster } = useSession();
  return (
    <Page
      title="Mirrors"
      subtitle="The achieved RPO is the period whose writes a failover could lose now."
      actions={
        change_cluster && (
          <DialogButton class="primary" dialog={<EnableMirrorDialog />}>
            Mirror volumes
          </DialogButton>
        )
      }
    >
      <PeersPanel />
      <ProtectionTasks only={(task) => !isOfBackups(task)} />
      <PagedList<Mirror>
        path="/mirrors"
        noun="mirrors"
        empty={
          <Empty icon="mirror" title="No mirrors">
            A mirror keeps a copy of volumes in a peer cluster, ready for a failover.
          </Empty>
        }
        columns={[
          { title: "Mirror", kind: "text", cell: nameCell },
          { title: "Peer", cell: (mirror) => mirror.peer },
          { title: "Role here", cell: (mirror) => words(mirror.role) },
          { title: "State", cell: (mirror) => <MirrorState mirror={mirror} /> },
          { title: "RPO", kind: "number", cell: (mirror) => duration(mirror.rpo_seconds) },
          { title: "Achieved RPO", kind: "number", cell: (mirror) => <AchievedRpo mirror={mirror} /> },
        ]}
      />
    </Page>
  );
}
