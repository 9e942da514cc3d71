// A log, newest first. It is paged by entry number, so that new entries do not shift older pages.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { usePoll } from "../api/poll";
import { Loaded } from "./states";
import { type Column, Table } from "./table";

const PAGE_SIZE = 25;

interface LogListProps<T> {
  path: string;
  label: string;
  columns: Column<T>[];
  empty: ComponentChildren;
}

export function LogList<T extends { number: number }>({ path, ...table }: LogListProps<T>) {
  const [cursors, setCursors] = useState<number[]>([]);
  const before = cursors.at(-1);
  const log = usePoll<{ items: T[]; next: number | null }>(
    `${path}?limit=${PAGE_SIZE}${before === undefined ? "" : `&before=${before}`}`,
  );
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
