// Where the time of a volume's requests goes: by stage, by OSD, and in its slow requests.
import { volumePath } from "../api/client";
import { usePoll } from "../api/poll";
import type { Latency, OsdLatency, SlowRequest, Stage } from "../api/schema";
import { Badge, Bar } from "../components/indicators";
import { Card } from "../components/layout";
import { Empty, Loaded } from "../components/states";
import { Table } from "../components/table";
import { bytes, latency, number, words } from "../format";

const OSD_STAGE_LABELS: Partial<Record<string, string>> = {
  "write.admit": "Write: queue and CPU",
  "write.store": "Write: disk",
  "write.members": "Write: other replicas",
  "write.answer": "Write: reply",
  "read.admit": "Read: queue and CPU",
  "read.lease": "Read: lease",
  "read.store": "Read: disk",
  "read.answer": "Read: reply",
  "member.admit": "Replica write: queue and CPU",
  "member.store": "Replica write: disk",
  "member.answer": "Replica write: reply",
};

function Timing({ label, ms, longest }: { label: string; ms: number; longest: number }) {
  return (
    <div class="timing">
      <span>{label}</span>
      <Bar label={label} value={ms} total={longest} />
      <span>{latency(ms)}</span>
    </div>
  );
}

const longestOf = (items: { mean_ms: number }[]) => Math.max(...items.map((item) => item.mean_ms));

export function Stages({ stages }: { stages: Stage[] }) {
  return (
    <>
      {stages.map(({ name, mean_ms }) => (
        <Timing key={name} label={OSD_STAGE_LABELS[name] ?? name} ms={mean_ms} longest={longestOf(stages)} />
      ))}
    </>
  );
}

function OsdTiming({ osd, longest }: { osd: OsdLatency; longest: number }) {
  return (
    <div>
      <Timing label={`osd.${osd.id} on ${osd.host}`} ms={osd.mean_ms} longest={longest} />
      <details>
        <summary>Inside osd.{osd.id}</summary>
        <div class="stack tight inset">
          <small>The OSD serves {number(osd.iops)} IOPS of this volume. Its stages are means over all volumes.</small>
          <Stages stages={osd.stages} />
        </div>
      </details>
    </div>
  );
}

function SlowRequests({ requests }: { requests: SlowRequest[] }) {
  return (
    <Table
      label="Slow requests"
      rows={requests}
      columns={[
        {
          title: "Slow request",
          cell: (request) => (
            <>
              {words(request.op)} of {bytes(request.bytes)}{" "}
              {request.in_flight && <Badge tone="warning">In flight</Badge>}
            </>
          ),
        },
        { title: "Duration", kind: "number", cell: (request) => latency(request.took_ms) },
        {
          title: "Waited for",
          kind: "text",
          cell: ({ waited }) => waited.map(({ what, ms }) => `${what} (${latency(ms)})`).join(", "),
        },
      ]}
    />
  );
}

export function LatencyPanel({ id }: { id: string }) {
  const breakdown = usePoll<Latency>(`${volumePath(id)}/latency`, 3);
  return (
    <Card title="Latency breakdown" subtitle="Mean time of recent requests">
      <Loaded from={breakdown}>
        {({ stages, osds, slow_requests }) => (
          <>
            {stages.length + osds.length === 0 ? (
              <Empty icon="job" title="No recent requests">
                The breakdown appears while a client uses the volume.
              </Empty>
            ) : (
              <div class="columns">
                <div class="stack tight">
                  <h3>By stage</h3>
                  <Stages stages={stages} />
                </div>
                <div class="stack tight">
                  <h3>By OSD, slowest first</h3>
                  {osds.map((osd) => (
                    <OsdTiming key={osd.id} osd={osd} longest={longestOf(osds)} />
                  ))}
                </div>
              </div>
            )}
            <SlowRequests requests={slow_requests} />
          </>
        )}
      </Loaded>
    </Card>
  );
}
