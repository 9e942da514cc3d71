// IOPS, throughput and latency of the cluster, a project, a volume, a host or an OSD.
import { useState } from "preact/hooks";
import { usePoll } from "../api/poll";
import type { History, Load } from "../api/schema";
import { Chart } from "../components/chart";
import { Card } from "../components/layout";
import { Loaded } from "../components/states";

const RANGES = [
  { id: "5m", label: "5 min", refresh: 2 },
  { id: "1h", label: "1 hour", refresh: 10 },
  { id: "24h", label: "1 day", refresh: 60 },
  { id: "7d", label: "7 days", refresh: 60 },
] as const;

const CHARTS = [
  { title: "IOPS", unit: "iops", key: "iops" },
  { title: "Throughput", unit: "throughput", key: "bytes" },
  { title: "Mean latency", unit: "latency", key: "latency_ms" },
] as const;

export function PerformancePanel({ path, load, withSpace }: { path: string; load: Load; withSpace?: boolean }) {
  const [range, setRange] = useState<(typeof RANGES)[number]>(RANGES[0]);
  const history = usePoll<History>(`${path}?range=${range.id}`, range.refresh);
  const picker = (
    <div class="segments" role="group" aria-label="Time range">
      {RANGES.map((option) => (
        <button key={option.id} aria-pressed={option === range} onClick={() => setRange(option)}>
          {option.label}
        </button>
      ))}
    </div>
  );
  return (
    <Card
      title="Performance"
      subtitle={withSpace && "Throughput includes replication, recovery and other background I/O"}
      actions={picker}
    >
      <Loaded from={history}>
        {(samples) => (
          <div class={withSpace ? "columns" : "charts"}>
            {CHARTS.map(({ title, unit, key }) => (
              <Chart
                key={key}
                title={title}
                unit={unit}
                times={samples.time}
                series={[
                  { label: "Read", values: samples[`read_${key}`], now: load[`read_${key}`] },
                  { label: "Write", values: samples[`write_${key}`], now: load[`write_${key}`] },
                ]}
              />
            ))}
            {withSpace && (
              <Chart
                title="Raw space"
                unit="bytes"
                times={samples.time}
                series={[
                  {
                    label: "Used",
                    values: samples.used,
                    now: samples.used.findLast((value) => value !== null) ?? null,
                  },
                ]}
              />
            )}
          </div>
        )}
      </Loaded>
    </Card>
  );
}
