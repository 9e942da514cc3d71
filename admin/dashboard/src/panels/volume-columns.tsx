// The columns that all tables of volumes share.
import type { Load, Volume } from "../api/schema";
import type { Column } from "../components/table";
import { latency, number, throughput } from "../format";
import { volumeHref } from "../state/route";

export const totalIops = (load: Load) => load.read_iops + load.write_iops;

function meanLatency(load: Load): number | null {
  const sum = load.read_iops * (load.read_latency_ms ?? 0) + load.write_iops * (load.write_latency_ms ?? 0);
  return sum > 0 ? sum / totalIops(load) : null;
}

/** Links to a volume, if it still exists. */
export function VolumeLink({ id, name }: { id: string | null; name: string }) {
  return id === null ? (
    <bdi>{name}</bdi>
  ) : (
    <a href={volumeHref(id)}>
      <bdi>{name.trim() ? name : id}</bdi>
    </a>
  );
}

export const NAME_COLUMN: Column<Volume> = {
  title: "Name",
  kind: "text",
  cell: ({ id, name }) => <VolumeLink id={id} name={name} />,
};

export const LOAD_COLUMNS: Column<Volume>[] = [
  { title: "IOPS", kind: "number", cell: ({ load }) => number(totalIops(load)) },
  { title: "Throughput", kind: "number", cell: ({ load }) => throughput(load.read_bytes + load.write_bytes) },
  { title: "Latency", kind: "number", cell: ({ load }) => latency(meanLatency(load)) },
];
