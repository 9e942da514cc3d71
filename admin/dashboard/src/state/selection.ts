// The selected items of the list on the current page. They stay selected while the user searches and turns pages.
import { Store } from "./store";

export interface Identified {
  id: string | number;
}

export const SELECTION_MAX = 1000;

export const selection = new Store<ReadonlyMap<Identified["id"], Identified>>(new Map());

export const clearSelection = () => selection.set(new Map());

export function setSelected(items: Identified[], selected: boolean) {
  const next = new Map(selection.get());
  for (const item of items) {
    if (!selected) next.delete(item.id);
    else if (next.size < SELECTION_MAX || next.has(item.id)) next.set(item.id, item);
  }
  selection.set(next);
}
