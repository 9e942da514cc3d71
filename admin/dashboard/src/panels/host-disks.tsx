// The disks that a host's agent found at its last scan, and its recent changes.
import type { DiskReport, HostDisk } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { useSubmit } from "../components/form";
import { Notice, StateBadge } from "../components/indicators";
import { Card } from "../components/layout";
import { type Column, Table } from "../components/table";
import { AddDiskDialog, AdoptDiskDialog, scanDisks } from "../dialogs/disk";
import { bytes, capitalize, NONE, time } from "../format";
import { useSession } from "../state/authentication";
import { Prose } from "./health";

export const DISK_COLUMNS: Column<HostDisk>[] = [
  {
    title: "Device",
    kind: "text",
    cell: ({ device, path }) => (
      <div>
        <div>{device}</div>
        {path !== device && <small>{path}</small>}
      </div>
    ),
  },
  { title: "Model", cell: ({ model }) => model || NONE },
  { title: "Size", kind: "number", cell: ({ size }) => bytes(size) },
  { title: "Rotating", cell: ({ rotational }) => (rotational ? "Yes" : "No") },
  { title: "Contents", kind: "text", cell: ({ contents }) => capitalize(contents) },
];

export function HostDisksPanel({ host, report }: { host: string; report: DiskReport }) {
  const { change_cluster } = useSession();
  const scan = useSubmit(() => scanDisks(host));
  const error = scan.error ?? report.scan_error;
  const actions = change_cluster && (
    <>
      <form onSubmit={scan.onSubmit}>
        <button aria-disabled={scan.busy}>{scan.busy ? "Scanning…" : "Scan disks"}</button>
      </form>
      <DialogButton dialog={<AdoptDiskDialog host={host} />}>Adopt disk</DialogButton>
      <DialogButton class="primary" dialog={<AddDiskDialog host={host} />}>
        Add disk
      </DialogButton>
    </>
  );
  return (
    <Card
      title="Disks"
      subtitle={report.scanned_at ? `Scanned ${time(report.scanned_at)}` : "Not scanned yet"}
      actions={actions}
    >
      {error && (
        <Notice tone="error" role="alert">
          <Prose text={error} />
        </Notice>
      )}
      <Table label="Disks" rows={report.disks.filter(({ usage }) => usage !== "new_file")} columns={DISK_COLUMNS} />
      {report.changes.length > 0 && <h3>Recent changes</h3>}
      <Table
        label="Recent changes"
        rows={report.changes}
        columns={[
          { title: "Time", cell: ({ at }) => time(at) },
          { title: "State", cell: ({ state }) => <StateBadge state={state} /> },
          {
            title: "Result",
            kind: "text",
            cell: ({ message }) => (
              <span>
                <Prose text={message} />
              </span>
            ),
          },
        ]}
      />
    </Card>
  );
}
