// The backups that the volume API has made.
import type { Backup } from "../api/schema";
import { StateBadge } from "../components/indicators";
import { Page } from "../components/layout";
import { PagedList } from "../components/paged-list";
import { Empty } from "../components/states";
import { bytes, sentence, time } from "../format";
import { VolumeLink } from "../panels/volume-columns";
import { useSession } from "../state/authentication";

export function BackupsPage() {
  const { see_cluster } = useSession();
  return (
    <Page title="Backups">
      <PagedList<Backup>
        path="/backups"
        noun="backups"
        empty={
          <Empty icon="backup" title="No backups">
            Create one with <code>openstack volume backup create VOLUME</code>.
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
        ]}
      />
    </Page>
  );
}
