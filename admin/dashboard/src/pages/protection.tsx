// The newest copies of each volume, and what it has lost.
import type { VolumeProtection } from "../api/schema";
import { StateBadge } from "../components/indicators";
import { Page } from "../components/layout";
import { Named } from "../components/named";
import { PagedList } from "../components/paged-list";
import { Empty } from "../components/states";
import { lockText } from "../dialogs/lock";
import { sentence, time } from "../format";
import { volumeHref } from "../state/route";

function nameCell({ id, schedules, mirror_peer, losses, snapshot_lock, backup_lock, source }: VolumeProtection) {
  const covers = schedules
    .map((name) => `schedule ${name}`)
    .concat(mirror_peer ? [`a mirror with ${mirror_peer}`] : []);
  return (
    <>
      <a href={volumeHref(id)}>
        <Named text={id} />
      </a>
      {covers.length > 0 && <p class="muted">Covered by {covers.join(", ")}</p>}
      {snapshot_lock && <p class="muted">A snapshot is locked {lockText(snapshot_lock)}</p>}
      {backup_lock && <p class="muted">A backup is locked {lockText(backup_lock)}</p>}
      {source && (
        <p>
          It is not yet protected by the cluster's redundancy: it is still being imported from <bdi>{source}</bdi>.
        </p>
      )}
      {losses.map((loss) => (
        <p key={loss}>
          <Named text={sentence(loss)} />
        </p>
      ))}
    </>
  );
}

export function ProtectionPage() {
  return (
    <Page title="Protection" subtitle="The newest copies of each volume. Volumes that have lost theirs come first.">
      <PagedList<VolumeProtection>
        path="/protection"
        noun="volumes"
        empty={
          <Empty icon="protection" title="No volumes">
            Each volume appears here with its snapshots, backups and mirror.
          </Empty>
        }
        columns={[
          { title: "Volume", kind: "text", cell: nameCell },
          { title: "State", cell: (volume) => <StateBadge state={volume.state} /> },
          { title: "Snapshot", cell: (volume) => time(volume.snapshot_at) },
          { title: "Backup", cell: (volume) => time(volume.backup_at) },
          { title: "Verified backup", cell: (volume) => time(volume.verified_backup_at) },
          { title: "Mirror point", cell: (volume) => time(volume.mirror_point_at) },
        ]}
      />
    </Page>
  );
}
