// The filters of a log. They are in the URL, so that a search can be shared and survives a reload.
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import { route, setQuery } from "../state/route";
import { useStore } from "../state/store";

export interface FilterField {
  /** The query parameter of both the page and the API. */
  name: string;
  label: string;
  placeholder?: string;
  /** Labels by value. */
  options?: Record<string, string>;
  isTime?: boolean;
}

export const filterFields = (...own: FilterField[]): FilterField[] => [
  { name: "search", label: "Text" },
  { name: "subject", label: "Subject", placeholder: "osd.3, project/volume" },
  ...own,
  { name: "since", label: "From", isTime: true },
  { name: "until", label: "To", isTime: true },
];

/** Returns the filters that are set. */
export function useFilter(fields: FilterField[]): Record<string, string> {
  const { query } = useStore(route);
  return Object.fromEntries([...query].filter(([name]) => fields.some((field) => field.name === name)));
}

function localMinute(unixSeconds: string): string {
  const date = new Date(parseInt(unixSeconds) * 1000);
  const shifted = new Date(date.getTime() - date.getTimezoneOffset() * 60_000);
  return isNaN(shifted.getTime()) ? "" : shifted.toISOString().slice(0, 16);
}

function valueOf({ name, isTime }: FilterField, data: FormData): string {
  const value = data.get(name);
  if (typeof value !== "string" || !value) return "";
  // The range includes all of its last minute.
  return isTime ? `${Math.max(0, Date.parse(value) / 1000 + (name === "until" ? 59 : 0))}` : value.trim();
}

/** Filters apply on request, not while typing, because each search may read the whole log. */
export function LogFilter({ fields }: { fields: FilterField[] }) {
  const [filter, id] = [useFilter(fields), useId()];
  const apply = (data: FormData) => setQuery(Object.fromEntries(fields.map((it) => [it.name, valueOf(it, data)])));
  return (
    <form
      class="log-filter"
      role="search"
      onSubmit={(event) => {
        event.preventDefault();
        apply(new FormData(event.currentTarget));
      }}
    >
      {fields.map(({ name, label, placeholder, options, isTime }) => (
        <div class="field" key={name}>
          <label for={id + name}>{label}</label>
          <Control
            {...{ id: id + name, name, placeholder, options, isTime }}
            applied={isTime ? localMinute(filter[name] ?? "") : (filter[name] ?? "")}
          />
        </div>
      ))}
      <div class="row">
        <button class="primary">Filter</button>
        <button type="reset" onClick={() => apply(new FormData())}>
          Clear
        </button>
      </div>
    </form>
  );
}

/** Follows the URL, and otherwise keeps what is typed while the page refreshes. */
function Control({
  applied,
  options,
  isTime,
  ...control
}: Omit<FilterField, "label"> & { id: string; applied: string }) {
  const element = useRef<HTMLInputElement & HTMLSelectElement>(null);
  useLayoutEffect(() => {
    if (element.current) element.current.value = applied;
  }, [applied]);
  if (isTime) return <input {...control} ref={element} type="datetime-local" />;
  if (!options) return <input {...control} ref={element} />;
  return (
    <select id={control.id} name={control.name} ref={element}>
      {Object.entries(options).map(([value, label]) => (
        <option key={value} value={value}>
          {label}
        </option>
      ))}
    </select>
  );
}
