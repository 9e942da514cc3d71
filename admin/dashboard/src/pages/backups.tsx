// Backups: operators see the whole repository, and tenants their project's list.
import type { Backup } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { StateBadge } from "../components/indicators";
import { Page } from "../components/layout";
import { PagedList } from "../components/paged-list";
import { Empty } from "../components/states";
import { BackUpDialog, DeleteBackupDialog } from "../dialogs/backup";
import { ProjectRestoreDialog } from "../dialogs/project-backup";
import { bytes, sentence, time } from "../format";
import { isOfBackups, ProtectionTasks } from "../panels/protection-tasks";
import { VolumeLink } from "../panels/volume-columns";
import { useSession } from "../state/authentication";
import { route, setQuery } from "../state/route";
import { useStore } from "../state/store";
import { Repository, StoredBackupsPage } from "./repository";

function actions(backup: Backup) {
  const { id, state, volume_name, taken_at } = backup;
  return (
    <>
      {state === "available" && (
        <DialogButton class="small" dialog={<ProjectRestoreDialog backup={backup} />}>
          Restore
        </DialogButton>
      )}
      {!state.endsWith("ing") && (
        <DialogButton
          class="small danger"
          dialog={<DeleteBackupDialog path={`/backups/${id}`} volume={volume_name} takenAt={taken_at} />}
        >
          Delete
        </DialogButton>
      )}
    </>
  );
}

function ProjectBackups() {
  const { see_cluster, change_volumes } = useSession();
  return (
    <PagedList<Backup>
      path="/backups"
      noun="backups"
      empty={
        <Empty icon="backup" title="No backups">
          A project's members create them on a volume's page.
        </Empty>
      }
      columns={[
        {
          title: "Name",
          kind: "text",
          cell: ({ id, name, error }) => (
            <>
              <bdi>{name || id}</bdi>
              {error && <p class="muted">{sentence(error)}</p>}
            </>
          ),
        },
        { title: "State", cell: (backup) => <StateBadge state={backup.state} /> },
        { title: "Volume", cell: (backup) => <VolumeLink id={backup.volume} name={backup.volume_name} /> },
        { title: "Project", cell: (backup) => backup.project.name, hidden: !see_cluster },
        { title: "Kind", cell: (backup) => (backup.incremental ? "Incremental" : "Full") },
        { title: "Size", kind: "number", cell: (backup) => bytes(backup.size) },
        { title: "Created", cell: (backup) => time(backup.created_at) },
        { title: "Actions", kind: "actions", cell: actions, hidden: !change_volumes },
      ]}
    />
  );
}

export function BackupsPage() {
  const { see_cluster, change_cluster } = useSession();
  const { id, query } = useStore(route);
  if (!see_cluster)
    return (
      <Page title="Backups">
        <ProjectBackups />
      </Page>
    );
  if (id) return <StoredBackupsPage encodedId={id} />;
  const ofProjects = query.get("view") === "projects";
  const show = (view: string) => setQuery({ view, search: "", page: "" });
  const controls = (
    <>
      <div class="segments" role="group" aria-label="Backups to show">
        <button aria-pressed={!ofProjects} onClick={() => show("")}>
          Repository
        </button>
        <button aria-pressed={ofProjects} onClick={() => show("projects")}>
          Project backups
        </button>
      </div>
      {change_cluster && (
        <DialogButton class="primary" dialog={<BackUpDialog />}>
          Back up volumes
        </DialogButton>
      )}
    </>
  );
  return (
    <Page title="Backups" actions={controls}>
      <ProtectionTasks only={isOfBackups} />
      {ofProjects ? <ProjectBackups /> : <Repository />}
    </Page>
  );
}
