// The backup repository: the volumes that it has, and the backups of one of them.
import { send } from "../api/client";
import { usePoll } from "../api/poll";
import type { RepositoryStatus, RepositoryVolume, StoredBackup } from "../api/schema";
import { Copyable } from "../components/copyable";
import { DialogButton } from "../components/dialog";
import { Badge, Notice } from "../components/indicators";
import { Card, Page } from "../components/layout";
import { Named } from "../components/named";
import { PagedList } from "../components/paged-list";
import { Empty, Loaded } from "../components/states";
import { ActionButton } from "../components/toast";
import { DeleteBackupDialog, RestoreDialog } from "../dialogs/backup";
import { bytes, NONE, sentence, time } from "../format";
import { isOfBackups, ProtectionTasks } from "../panels/protection-tasks";
import { useSession } from "../state/authentication";

// Requests to a bucket cost money.
const POLL_SECONDS = 60;

const BUCKET = `[backup_s3]
url = "s3://backups/ashlar"
endpoint = "https://s3.example.org"
credentials_file = "/etc/ashlar/s3-credentials"`;

function SetUp() {
  return (
    <Card title="No backup repository is configured">
      <p>
        Make the same change to <code>/etc/ashlar/api.toml</code> on every API host, and run{" "}
        <code>systemctl restart ashlar-api</code> there. For a directory, mount one share on all of them, let the user{" "}
        <code>ashlar</code> write to it, and add this line at the top:
      </p>
      <Copyable label="Setting for a directory" text={`backup_folder = "/var/lib/ashlar/backups"`} />
      <p>For an S3 bucket, append this table instead:</p>
      <Copyable label="Settings for a bucket" text={BUCKET} />
      <p>
        To encrypt the backups, also set <code>backup_passphrase_file</code>, and run{" "}
        <code>ashlar backup init --encrypt</code> once.
      </p>
    </Card>
  );
}

function Volumes() {
  return (
    <PagedList<RepositoryVolume>
      path="/repository/volumes"
      noun="backed-up volumes"
      intervalSeconds={POLL_SECONDS}
      empty={
        <Empty icon="backup" title="No backups">
          Back up volumes now, or <a href="#/schedules">create a schedule</a>.
        </Empty>
      }
      columns={[
        {
          title: "Volume",
          kind: "text",
          cell: ({ id, name }) => (
            <a href={`#/backups/${id}`}>
              <bdi>{name?.trim() ? name : id}</bdi>
            </a>
          ),
        },
        { title: "Backed up by", cell: ({ of_project }) => (of_project ? "Its project" : "Operators and schedules") },
        { title: "In this cluster", cell: ({ exists }) => (exists ? "Yes" : <Badge tone="warning">No</Badge>) },
      ]}
    />
  );
}

export function Repository() {
  return (
    <Loaded from={usePoll<RepositoryStatus>("/repository", POLL_SECONDS)}>
      {({ place, encrypted, error }) =>
        place === null ? (
          <SetUp />
        ) : (
          <>
            <p class="muted">
              The repository is <code>{place}</code>, {encrypted ? "with" : "without"} encryption.
            </p>
            {error ? <Notice tone="error">{sentence(error)}</Notice> : <Volumes />}
          </>
        )
      }
    </Loaded>
  );
}

function backupCell({ id, taken_at, description, error }: StoredBackup) {
  return (
    <>
      {error ? <Badge tone="error">Damaged</Badge> : time(taken_at)} <small>{id.slice(0, 8)}</small>
      <p class="muted">
        <bdi>{error ?? description}</bdi>
      </p>
    </>
  );
}

function origin({ schedule, of_project, error }: StoredBackup) {
  if (schedule) return `Schedule ${schedule}`;
  return of_project ? "Its project" : error ? NONE : "An operator";
}

function Actions({ path, backup }: { path: string; backup: StoredBackup }) {
  return (
    <>
      {!backup.error && (
        <>
          <DialogButton class="small" dialog={<RestoreDialog path={path} backup={backup} />}>
            Restore
          </DialogButton>
          <ActionButton run={() => send("POST", `${path}/verify`)} done="Started the verification.">
            Verify
          </ActionButton>
        </>
      )}
      {!backup.of_project && (
        <DialogButton
          class="small danger"
          dialog={<DeleteBackupDialog path={path} volume={backup.volume} takenAt={backup.taken_at} />}
        >
          Delete
        </DialogButton>
      )}
    </>
  );
}

export function StoredBackupsPage({ encodedId }: { encodedId: string }) {
  const { change_cluster } = useSession();
  const path = `/repository/volumes/${encodedId}/backups`;
  return (
    <Page
      title="Backups of a volume"
      subtitle="Each backup is complete by itself, and shares unchanged data with the others."
    >
      <ProtectionTasks only={isOfBackups} />
      <PagedList<StoredBackup>
        path={path}
        noun="backups"
        intervalSeconds={POLL_SECONDS}
        empty={
          <Empty icon="backup" title="No backups">
            <a href="#/backups">Show all backed-up volumes</a>
          </Empty>
        }
        columns={[
          { title: "Taken", kind: "text", cell: backupCell },
          { title: "Volume", cell: (backup) => <Named text={backup.display_name ?? backup.volume} /> },
          { title: "Made by", cell: origin },
          { title: "Size", kind: "number", cell: ({ error, size }) => bytes(error ? null : size) },
          { title: "Data", kind: "number", cell: ({ error, data }) => bytes(error ? null : data) },
          {
            title: "Actions",
            kind: "actions",
            cell: (backup) => <Actions path={`${path}/${backup.id}`} backup={backup} />,
            hidden: !change_cluster,
          },
        ]}
      />
    </Page>
  );
}
