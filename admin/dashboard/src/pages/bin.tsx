// Deleted volumes that can still be restored.
import type { BinEntry } from "../api/schema";
import { fullName } from "../components/batch";
import { DialogButton } from "../components/dialog";
import { Page } from "../components/layout";
import { PagedList } from "../components/paged-list";
import { Empty } from "../components/states";
import { PurgeDialog, PurgeManyDialog, RestoreDialog, RestoreManyDialog } from "../dialogs/bin";
import { bytes, NONE, time } from "../format";
import { useSession } from "../state/authentication";

const nameCell = ({ name, source }: BinEntry) => (
  <>
    <bdi>{name}</bdi>
    {source && (
      <p class="muted">
        Its import has not finished, so it still depends on <bdi>{source}</bdi>.
      </p>
    )}
  </>
);

const actions = (entry: BinEntry) => (
  <>
    <DialogButton class="small" dialog={<RestoreDialog entry={entry} />}>
      Restore
    </DialogButton>
    <DialogButton class="small danger" dialog={<PurgeDialog entry={entry} />}>
      Purge
    </DialogButton>
  </>
);

const selectionActions = (entries: BinEntry[]) => (
  <>
    <DialogButton class="small" dialog={<RestoreManyDialog entries={entries} />}>
      Restore selected
    </DialogButton>
    <DialogButton class="small danger" dialog={<PurgeManyDialog entries={entries} />}>
      Purge selected
    </DialogButton>
  </>
);

export function BinPage() {
  const { change_cluster } = useSession();
  return (
    <Page
      title="Bin"
      subtitle="Deleted volumes keep their data until they expire. With the default retention, they are purged early when space is short."
    >
      <PagedList<BinEntry>
        path="/bin"
        noun="deleted volumes"
        selectable={change_cluster && { name: fullName, actions: selectionActions }}
        empty={
          <Empty icon="bin" title="The bin is empty">
            Deleted volumes appear here.
          </Empty>
        }
        columns={[
          { title: "Name", kind: "text", cell: nameCell },
          { title: "Project", cell: (entry) => entry.project?.name ?? NONE },
          { title: "Pool", cell: (entry) => entry.pool },
          { title: "Size", kind: "number", cell: (entry) => bytes(entry.size) },
          { title: "Deleted", cell: (entry) => time(entry.deleted_at) },
          { title: "Expires", cell: (entry) => time(entry.expires_at) },
          { title: "Actions", kind: "actions", cell: actions, hidden: !change_cluster },
        ]}
      />
    </Page>
  );
}
