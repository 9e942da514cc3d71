// The master key, its backup, and the erasures that wait for its old versions to be destroyed.
import { usePoll } from "../api/poll";
import type { EncryptionStatus, KeyErasure, MasterKeyVersion } from "../api/schema";
import { Copyable } from "../components/copyable";
import { DialogButton } from "../components/dialog";
import { Badge, Notice } from "../components/indicators";
import { Card, Page } from "../components/layout";
import { Named } from "../components/named";
import { PagedList } from "../components/paged-list";
import { Empty, Loaded } from "../components/states";
import { Table } from "../components/table";
import { RotateDialog } from "../dialogs/encryption";
import { capitalize, count, NONE, number, time, words } from "../format";
import { useSession } from "../state/authentication";

function backup({ backed_up }: MasterKeyVersion) {
  if (backed_up === null) return NONE;
  return backed_up ? <Badge tone="ok">Checked</Badge> : <Badge tone="warning">Not checked</Badge>;
}

function MasterKey({ status: { versions, pending, pools } }: { status: EncryptionStatus }) {
  const errors = [...new Set(versions.flatMap((version) => version.errors))];
  return (
    <Card title="Master key" subtitle={pools.length > 0 && `Pools that encrypt new volumes: ${pools.join(", ")}`}>
      {errors.map((error) => (
        <Notice key={error} tone="error">
          {error}
        </Notice>
      ))}
      {pending > 0 && <Notice tone="warning">{count(pending, "volume has", "volumes have")} no key yet.</Notice>}
      <Table
        label="Versions of the master key"
        rows={versions}
        columns={[
          { title: "Version", cell: ({ version }) => version },
          {
            title: "State",
            cell: ({ state }) => <Badge tone={state === "current" ? "ok" : undefined}>{words(state)}</Badge>,
          },
          {
            title: "Store",
            kind: "text",
            cell: (row) => (
              <>
                {capitalize(row.store)} {row.errors.length > 0 && <Badge tone="error">Failing</Badge>}
              </>
            ),
          },
          { title: "Backup", cell: backup },
          { title: "Created", cell: ({ created_at }) => time(created_at) },
          { title: "Volume keys", kind: "number", cell: ({ keys }) => number(keys) },
        ]}
        empty={
          <Empty icon="lock" title="No master key">
            The first encrypted volume creates it.
          </Empty>
        }
      />
    </Card>
  );
}

function Procedures({ current, status }: { current: MasterKeyVersion; status: EncryptionStatus }) {
  const retired = status.versions.find(({ state }) => state === "retired");
  return (
    <div class="columns">
      <Card title="What to back up">
        <p>The metadata has the volumes' wrapped keys. Back it up after encrypting a volume or rotating.</p>
        <Copyable label="Command that backs up the metadata" text="ashlar mds backup metadata.bak" />
        {current.backed_up === null ? (
          <p>In another place, keep a backup of {current.store}.</p>
        ) : (
          <>
            <p>
              Copy <code>{status.file ?? "credentials/master-keys"}</code> from a metadata host to another place, and
              check the copy.
            </p>
            <Copyable label="Command that checks the copy" text="ashlar key check COPY" />
          </>
        )}
      </Card>
      <Card title="Completing erasures">
        <p>
          Older metadata backups still hold a deleted volume's key. To make it useless, rotate the master key, renew
          both backups, and destroy the retired versions. Those older backups then open no encrypted volume.
        </p>
        {retired && (
          <Copyable label="Command that destroys the retired versions" text={`ashlar key destroy ${retired.version}`} />
        )}
        <p>
          Backups of a volume keep its data. <code>ashlar key erasures</code> finds them.
        </p>
      </Card>
    </div>
  );
}

function erasureState({ until_version, clones }: KeyErasure) {
  if (clones !== null) return <Badge tone="warning">Kept for {count(clones, "clone")}</Badge>;
  if (until_version === null) return <Badge tone="ok">Complete</Badge>;
  return <Badge tone="warning">Pending until version {until_version} is destroyed</Badge>;
}

export function EncryptionPage() {
  const { change_cluster } = useSession();
  const resource = usePoll<EncryptionStatus>("/encryption");
  const current = resource.data?.versions[0];
  return (
    <Page
      title="Encryption"
      subtitle="Each encrypted volume has its own key, which the master key wraps."
      actions={
        change_cluster &&
        current && (
          <DialogButton class="primary" dialog={<RotateDialog current={current} />}>
            Rotate master key
          </DialogButton>
        )
      }
    >
      <Loaded from={resource}>
        {(status) => (
          <>
            <MasterKey status={status} />
            {current && <Procedures current={current} status={status} />}
          </>
        )}
      </Loaded>
      {current && (
        <>
          <h2>Erasures</h2>
          <PagedList<KeyErasure>
            path="/encryption/erasures"
            noun="erasures"
            intervalSeconds={15}
            empty={
              <Empty icon="bin" title="No erasures">
                Volumes appear here when their key is deleted or replaced.
              </Empty>
            }
            columns={[
              { title: "Volume", kind: "text", cell: ({ volume }) => <Named text={volume} /> },
              { title: "Key", cell: ({ deleted }) => (deleted ? "Deleted" : "Replaced") },
              { title: "Since", cell: ({ at }) => time(at) },
              { title: "State", cell: erasureState },
              { title: "Replica kept at", cell: ({ peers }) => peers.join(", ") || NONE },
            ]}
          />
        </>
      )}
    </Page>
  );
}
