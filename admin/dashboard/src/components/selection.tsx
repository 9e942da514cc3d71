// The checkboxes of a list, and the bar with the actions on the selected items.
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { get } from "../api/client";
import { number } from "../format";
import { clearSelection, type Identified, selection, SELECTION_MAX, setSelected } from "../state/selection";
import { useStore } from "../state/store";
import type { Column } from "./table";
import { reportFailure } from "./toast";

const API_PAGE_MAX = 200;

export interface Selectable<T> {
  name: (item: T) => string;
  actions: (selected: T[]) => ComponentChildren;
}

function SelectionBox({ label, items }: { label: string; items: Identified[] }) {
  const selected = useStore(selection);
  return (
    <input
      type="checkbox"
      aria-label={label}
      checked={items.every(({ id }) => selected.has(id))}
      onChange={(event) => setSelected(items, event.currentTarget.checked)}
    />
  );
}

export const selectionColumn = <T extends Identified>(shown: T[], { name }: Selectable<T>): Column<T> => ({
  title: "Select",
  kind: "select",
  header: (
    <>
      <SelectionBox label="Select this page" items={shown} />
      <span class="visually-hidden">Selection</span>
    </>
  ),
  cell: (item) => <SelectionBox label={`Select ${name(item)}`} items={[item]} />,
});

/** Replaces the selection, so that nothing remains in it that the search hides. */
async function selectMatching(url: string, total: number) {
  const before = selection.get();
  const page = location.hash;
  const all: Identified[] = [];
  for (let offset = 0; offset < Math.min(total, SELECTION_MAX); offset += API_PAGE_MAX)
    all.push(...(await get<{ items: Identified[] }>(`${url}&offset=${offset}&limit=${API_PAGE_MAX}`)).items);
  if (location.hash !== page || selection.get().size !== before.size) return;
  clearSelection();
  setSelected(all, true);
}

interface SelectionBarProps<T> extends Pick<Selectable<T>, "actions"> {
  /** Lists the matching items, given an offset and a limit. */
  url: string;
  shown: T[];
  total: number;
}

export function SelectionBar<T extends Identified>({ url, shown, total, actions }: SelectionBarProps<T>) {
  const selected = useStore(selection);
  useEffect(() => clearSelection, []);
  // Confirmations name sizes and snapshots, so they need the newest known state.
  useEffect(
    () =>
      setSelected(
        shown.filter(({ id }) => selection.get().has(id)),
        true,
      ),
    [shown],
  );
  if (selected.size === 0) return null;
  const hidden = selected.size - shown.filter(({ id }) => selected.has(id)).length;
  return (
    <section class="selection stack tight" data-tone="info" aria-label="Selection">
      <div class="row">
        <span role="status">
          <strong>{number(selected.size)} selected</strong>
          {hidden > 0 && `, ${number(hidden)} not on this page`}
        </span>
        <button class="small" onClick={() => void selectMatching(url, total).catch(reportFailure)}>
          {total > SELECTION_MAX ? `Select the first ${number(SELECTION_MAX)}` : "Select all matching"}
        </button>
        <button class="small" onClick={clearSelection}>
          Clear
        </button>
      </div>
      <div class="row">{actions([...selected.values()] as T[])}</div>
    </section>
  );
}
