// A list that the server searches and pages. The position is in the URL, so that it survives Back and a reload.
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { usePoll } from "../api/poll";
import { number } from "../format";
import { route, setQuery } from "../state/route";
import { useStore } from "../state/store";
import { type Selectable, SelectionBar, selectionColumn } from "./selection";
import { Empty, Loaded } from "./states";
import { type Column, Table } from "./table";

const PAGE_SIZE = 25;
const TYPING_PAUSE_MS = 200;

function SearchBox({ label, search }: { label: string; search: string }) {
  const [typed, setTyped] = useState<string>();
  useEffect(() => {
    if (typed === undefined) return;
    const timer = setTimeout(() => {
      setQuery({ search: typed, page: "" });
      setTyped(undefined);
    }, TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [typed]);
  return (
    <input
      type="search"
      aria-label={label}
      placeholder={label}
      value={typed ?? search}
      onInput={(event) => setTyped(event.currentTarget.value)}
    />
  );
}

interface PagedListProps<T> {
  path: string;
  /** The items in the plural, such as "volumes". */
  noun: string;
  filter?: Record<string, string>;
  columns: Column<T>[];
  empty: ComponentChildren;
  selectable?: Selectable<T> | false;
  intervalSeconds?: number;
}

export function PagedList<T extends { id: string | number }>({
  path,
  noun,
  filter,
  columns,
  empty,
  selectable,
  intervalSeconds,
}: PagedListProps<T>) {
  const { query } = useStore(route);
  const search = query.get("search") ?? "";
  const page = Math.max(1, parseInt(query.get("page") ?? "") || 1);
  const offset = (page - 1) * PAGE_SIZE;
  const url = `${path}?${new URLSearchParams({ ...filter, search }).toString()}`;
  const list = usePoll<{ items: T[]; total: number }>(`${url}&offset=${offset}&limit=${PAGE_SIZE}`, intervalSeconds);

  // Deleting the last item of the last page leaves the position beyond the end.
  const lastPage = list.data ? Math.max(1, Math.ceil(list.data.total / PAGE_SIZE)) : page;
  useEffect(() => {
    if (page > lastPage) setQuery({ page: `${lastPage}` });
  }, [page, lastPage]);

  const noMatch = (
    <Empty icon="info" title={`No matching ${noun}`}>
      Nothing matches “<bdi>{search}</bdi>”.
    </Empty>
  );
  return (
    <div class="card">
      <SearchBox label={`Search ${noun}`} search={search} />
      <Loaded from={list}>
        {({ items, total }) => (
          <>
            <Table
              label={noun}
              rows={items}
              rowKey={(item) => item.id}
              columns={selectable ? [selectionColumn(items, selectable), ...columns] : columns}
              empty={search ? noMatch : empty}
            />
            {lastPage > 1 && (
              <nav class="pager" aria-label="Pages">
                <span class="muted">
                  {number(offset + 1)}–{number(Math.min(total, offset + PAGE_SIZE))} of {number(total)}
                </span>
                <button disabled={page === 1} onClick={() => setQuery({ page: `${page - 1}` })}>
                  Previous
                </button>
                <button disabled={page >= lastPage} onClick={() => setQuery({ page: `${page + 1}` })}>
                  Next
                </button>
              </nav>
            )}
            {selectable && <SelectionBar url={url} shown={items} total={total} actions={selectable.actions} />}
          </>
        )}
      </Loaded>
    </div>
  );
}
