// The list of volumes.
import type { Volume } from "../api/schema";
import { fullName } from "../components/batch";
import { DialogButton } from "../components/dialog";
import { Badge, StateBadge } from "../components/indicators";
import { Page } from "../components/layout";
import { PagedList } from "../components/paged-list";
import { Empty } from "../components/states";
import { CreateVolumeDialog } from "../dialogs/create-volume";
import { bytes, NONE, number } from "../format";
import { LOAD_COLUMNS, NAME_COLUMN } from "../panels/volume-columns";
import { VolumeSelection } from "../panels/volume-selection";
import { useSession } from "../state/authentication";

export function VolumesPage({ pool }: { pool: string | null }) {
  const { see_cluster, change_volumes } = useSession();
  return (
    <Page
      title="Volumes"
      subtitle={
        pool && (
          <>
            In pool {pool}. <a href="#/volumes">Show all</a>
          </>
        )
      }
      actions={
        change_volumes && (
          <DialogButton class="primary" dialog={<CreateVolumeDialog />}>
            Create volume
          </DialogButton>
        )
      }
    >
      <PagedList<Volume>
        path="/volumes"
        noun="volumes"
        filter={pool ? { pool } : {}}
        selectable={change_volumes && { name: fullName, actions: (volumes) => <VolumeSelection volumes={volumes} /> }}
        empty={
          <Empty icon="volume" title="No volumes">
            A volume is a virtual disk.{change_volumes && " Create one, and then attach it to a machine."}
          </Empty>
        }
        columns={[
          NAME_COLUMN,
          {
            title: "State",
            cell: (volume) => (
              <>
                <StateBadge state={volume.state} /> {volume.encrypted && <Badge>Encrypted</Badge>}
              </>
            ),
          },
          { title: "Project", cell: (volume) => volume.project?.name ?? NONE, hidden: !see_cluster },
          { title: "Pool", cell: (volume) => volume.pool ?? NONE, hidden: !see_cluster },
          { title: "Size", kind: "number", cell: (volume) => bytes(volume.size) },
          { title: "Snapshots", kind: "number", cell: (volume) => number(volume.snapshots) },
          ...LOAD_COLUMNS,
        ]}
      />
    </Page>
  );
}
