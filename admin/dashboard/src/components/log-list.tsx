// A log, newest first. It is paged by entry number, so that new entries do not shift older pages.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { usePoll } from "../api/poll";
import { time } from "../format";
import { Empty, Loaded } from "./states";
import { type Column, Table } from "./table";

const PAGE_SIZE = 25;

interface LogListProps<T> {
  path: string;
  label: string;
  filter: Record<string, string>;
  /** A filtered list refreshes less often, because the server may read the whole log for it. */
  searchIntervalSeconds: number;
  columns: Column<T>[];
  empty: ComponentChildren;
}

export const TIME_ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone;

/** A new filter starts again at the newest entry. */
export function LogList<T extends { number: number; at: number }>(props: LogListProps<T>) {
  return <Pages key={JSON.stringify(props.filter)} {...props} />;
}

function Pages<T extends { number: number; at: number }>(props: LogListProps<T>) {
  const { path, label, filter, searchIntervalSeconds } = props;
  const [cursors, setCursors] = useState<number[]>([]);
  const before = cursors.at(-1);
  const isFiltered = Object.keys(filter).length > 0;
  const query = new URLSearchParams({ ...filter, limit: `${PAGE_SIZE}` });
  if (before !== undefined) query.set("before", `${before}`);
  const log = usePoll<{ items: T[]; next: number | null }>(
    `${path}?${query.toString()}`,
    isFiltered ? searchIntervalSeconds : undefined,
  );
  const noMatch = (
    <Empty icon="info" title="No matching entries">
      All entries that the cluster retains were searched.
    </Empty>
  );
  const columns = [{ title: "Time", cell: (entry: T) => time(entry.at) }, ...props.columns];
  const table = { label, columns, empty: isFiltered ? noMatch : props.empty };
  const next = log.data?.next ?? null;
  function showOlder() {
    if (next !== null && next !== before) setCursors([...cursors, next]);
  }
  return (
    <div class="card">
      <Loaded from={log}>{({ items }) => <Table {...table} rows={items} rowKey={(entry) => entry.number} />}</Loaded>
      {(before !== undefined || next !== null) && (
        <nav class="pager" aria-label="Pages">
          <button disabled={before === undefined} onClick={() => setCursors(cursors.slice(0, -1))}>
            Newer
          </button>
          <button disabled={next === null} onClick={showOlder}>
            Older
          </button>
        </nav>
      )}
    </div>
  );
}
