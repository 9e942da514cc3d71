// One volume, with everything that can be done to it.
import { hasCode, volumePath } from "../api/client";
import { usePoll } from "../api/poll";
import type { VolumeDetail } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Badge, Notice, StateBadge } from "../components/indicators";
import { Facts, Page } from "../components/layout";
import { Empty, Loaded } from "../components/states";
import { AttachDialog, DetachDialog } from "../dialogs/attach";
import { DeleteVolumeDialog } from "../dialogs/delete-volume";
import { ExtendDialog } from "../dialogs/extend";
import { QosDialog, qosSetting } from "../dialogs/qos";
import { SnapshotDialog } from "../dialogs/snapshot";
import { bytes, number, words } from "../format";
import { AttachmentsPanel } from "../panels/attachments";
import { LatencyPanel } from "../panels/latency";
import { PerformancePanel } from "../panels/performance";
import { ProtectButtons } from "../panels/protect-buttons";
import { SnapshotsPanel } from "../panels/snapshots";
import { TreePanel } from "../panels/tree";
import { AdministratorActions } from "../panels/volume-selection";
import { useSession } from "../state/authentication";
import { poolHref } from "../state/route";

function Actions({ detail }: { detail: VolumeDetail }) {
  const { change_cluster } = useSession();
  const { volume, attachments } = detail;
  return (
    <>
      {attachments.some(({ snapshot }) => snapshot === null) ? (
        <DialogButton dialog={<DetachDialog detail={detail} />}>Detach</DialogButton>
      ) : (
        <DialogButton class="primary" dialog={<AttachDialog volume={volume} />}>
          Attach
        </DialogButton>
      )}
      <DialogButton dialog={<SnapshotDialog volume={volume} />}>Take snapshot</DialogButton>
      <ProtectButtons volumes={[volume]} />
      <DialogButton dialog={<ExtendDialog volume={volume} />}>Extend</DialogButton>
      {change_cluster && <DialogButton dialog={<QosDialog detail={detail} />}>QoS</DialogButton>}
      <DialogButton class="danger" dialog={<DeleteVolumeDialog detail={detail} />}>
        Delete volume
      </DialogButton>
    </>
  );
}

function Tags({ label, tags }: { label: string; tags: string[] }) {
  if (tags.length === 0) return null;
  return (
    <p class="row">
      <small>{label}</small>
      {tags.map((tag) => (
        <Badge key={tag}>{tag}</Badge>
      ))}
    </p>
  );
}

function Summary({ detail: { volume, used, provision, qos, labels } }: { detail: VolumeDetail }) {
  const { change_cluster } = useSession();
  const settings = Object.entries(qos).map(([name, value]) => {
    const { label, scale } = qosSetting(name);
    return `${label}: ${number(value / scale)}`;
  });
  return (
    <section class="card" aria-label="Summary">
      <Facts
        of={{
          State: <StateBadge state={volume.state} />,
          Size: bytes(volume.size),
          "Raw space used": used === null ? null : bytes(used),
          Provisioning: provision && words(provision),
          Encryption: volume.encrypted ? "Encrypted" : "None",
          Pool: volume.pool && <a href={poolHref(volume.pool)}>{volume.pool}</a>,
          Project: volume.project?.name,
          Type: volume.volume_type,
        }}
      />
      <Tags label="QoS" tags={settings} />
      <Tags label="Labels" tags={Object.entries(labels).map(([key, value]) => `${key}=${value}`)} />
      {change_cluster && (
        <div class="row">
          <AdministratorActions volumes={[volume]} />
        </div>
      )}
    </section>
  );
}

export function VolumePage({ encodedId }: { encodedId: string }) {
  const { see_cluster, change_volumes } = useSession();
  const resource = usePoll<VolumeDetail>(`/volumes/${encodedId}`);
  const { data, error } = resource;
  if (hasCode(error, "not_found")) {
    return (
      <Page title="Volume not found">
        <Empty icon="volume" title="There is no such volume">
          It may have been deleted or renamed. <a href="#/volumes">Show all volumes</a>
        </Empty>
      </Page>
    );
  }
  return (
    <Page
      title={data?.volume.name || "Volume"}
      subtitle={data?.api_id}
      actions={data && change_volumes && <Actions detail={data} />}
    >
      <Loaded from={resource}>
        {(detail) => (
          <>
            {detail.source && (
              <Notice tone="info">
                This volume is being imported from <bdi>{detail.source}</bdi>. It depends on that source until{" "}
                <a href="#/jobs">its job</a> has finished, also while the job is paused.
              </Notice>
            )}
            <Summary detail={detail} />
            {detail.attachments.length > 0 && <AttachmentsPanel detail={detail} />}
            <PerformancePanel path={`${volumePath(detail.volume.id)}/history`} load={detail.volume.load} />
            {see_cluster && detail.attachments.length > 0 && <LatencyPanel id={detail.volume.id} />}
            <SnapshotsPanel detail={detail} />
            <TreePanel id={detail.volume.id} />
          </>
        )}
      </Loaded>
    </Page>
  );
}
