// A volume's attachments, how to connect to them, and the connected clients.
import type { Attachment, Client, VolumeDetail } from "../api/schema";
import { Copyable } from "../components/copyable";
import { Badge } from "../components/indicators";
import { Card } from "../components/layout";
import { type Column, Table } from "../components/table";
import { duration, latency, number } from "../format";

const protocolName = (protocol: string) => ({ nbd: "NBD", iscsi: "iSCSI", nvme: "NVMe/TCP" })[protocol] ?? protocol;

const CLIENT_COLUMNS: Column<Client>[] = [
  { title: "Client", kind: "text", cell: (client) => client.peer },
  { title: "Gateway", cell: (client) => client.gateway },
  { title: "Protocol", cell: (client) => protocolName(client.protocol) + (client.tls ? " with TLS" : "") },
  { title: "Connected for", cell: (client) => duration(client.connected_seconds) },
  { title: "IOPS", kind: "number", cell: (client) => number(client.read_iops + client.write_iops) },
  { title: "Read p99", kind: "number", cell: (client) => latency(client.read_p99_ms) },
  { title: "Write p99", kind: "number", cell: (client) => latency(client.write_p99_ms) },
  { title: "In flight", kind: "number", cell: (client) => number(client.in_flight) },
  { title: "Errors", kind: "number", cell: (client) => number(client.errors) },
];

function AttachmentDetails({ attachment, inUse }: { attachment: Attachment; inUse: boolean }) {
  const { gateway, gateway_down, protocol, read_only, active, snapshot, connection } = attachment;
  return (
    <div class="stack tight">
      <p class="row">
        <span>
          {protocolName(protocol)} through <strong>{gateway}</strong>
        </span>
        {snapshot !== null && <Badge>Snapshot {snapshot}</Badge>}
        {read_only && <Badge>Read-only</Badge>}
        {gateway_down && <Badge tone="error">Gateway down</Badge>}
        {!active && <Badge tone="warning">Pending</Badge>}
      </p>
      {connection && (
        <details open={!inUse}>
          <summary>How to connect</summary>
          <div class="columns">
            <div class="stack tight">
              <h3>URI</h3>
              <Copyable label="URI" text={connection.uri} />
              <h3>Command</h3>
              <Copyable label="Command" text={connection.command} />
            </div>
            <div class="stack tight">
              <h3>libvirt XML</h3>
              <Copyable label="libvirt XML" text={connection.libvirt_xml} />
            </div>
          </div>
        </details>
      )}
    </div>
  );
}

export function AttachmentsPanel({ detail }: { detail: VolumeDetail }) {
  return (
    <Card title="Attachments and clients">
      {detail.attachments.map((attachment, index) => (
        <AttachmentDetails key={index} attachment={attachment} inUse={detail.clients.length > 0} />
      ))}
      <Table
        label="Clients"
        rows={detail.clients}
        columns={CLIENT_COLUMNS}
        empty={<p class="muted">No client is connected.</p>}
      />
    </Card>
  );
}
