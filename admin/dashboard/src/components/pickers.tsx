// Form fields that choose among the cluster's pools and volumes.
import { useState } from "preact/hooks";
import { usePoll } from "../api/poll";
import type { Pool, Volume } from "../api/schema";
import { bytes, count, number } from "../format";
import { type Option, SelectField } from "./form";
import { Named } from "./named";
import { Loaded } from "./states";

const MATCHES_SHOWN = 6;

const poolOption = ({ name, redundancy, available, encrypt }: Pool): Option => [
  name,
  `${name} (${redundancy}${encrypt ? ", encrypted" : ""}${available === null ? "" : `, ${bytes(available)} free`})`,
];

/** `none` labels the choice of no pool. */
export function PoolPicker({
  none,
  chosen,
  ...field
}: {
  label: string;
  name: string;
  none?: string;
  chosen?: string | null;
}) {
  const pools = usePoll<Pool[]>("/pools", 30);
  const first: Option[] = none ? [["", none]] : [];
  // A pool that was renamed stays in the list, so that saving a form does not replace it unnoticed.
  const gone = (list: Pool[]) => (chosen && !list.some(({ name }) => name === chosen) ? [chosen] : []);
  return (
    <Loaded from={pools}>
      {(list) => (
        <SelectField
          {...field}
          defaultValue={chosen ?? (none ? "" : "default")}
          options={[...first, ...list.map(poolOption), ...gone(list)]}
        />
      )}
    </Loaded>
  );
}

/** Submits the ids of the chosen volumes under the name "volumes". */
export function VolumePicker({ initial = [] }: { initial?: string[] }) {
  const [chosen, setChosen] = useState(initial);
  const [search, setSearch] = useState("");
  const query = new URLSearchParams({ search, limit: `${MATCHES_SHOWN}` });
  const found = usePoll<{ items: Volume[]; total: number }>(`/volumes?${query.toString()}`, 30);
  const toggle = (id: string) => setChosen(chosen.includes(id) ? chosen.filter((it) => it !== id) : [...chosen, id]);
  return (
    <div class="field" role="group" aria-label="Volumes">
      <input
        type="search"
        aria-label="Find volumes"
        placeholder="Find volumes"
        onInput={(event) => setSearch(event.currentTarget.value)}
        onKeyDown={(event) => event.key === "Enter" && event.preventDefault()}
      />
      {chosen.map((id) => (
        <input key={id} type="hidden" name="volumes" value={id} />
      ))}
      <Loaded from={found}>
        {({ items, total }) => (
          <>
            <div class="fields">
              {[...new Set([...items.map((volume) => volume.id), ...chosen])].map((id) => (
                <label key={id} class="checkbox">
                  <input type="checkbox" checked={chosen.includes(id)} onChange={() => toggle(id)} />
                  <Named text={id} />
                </label>
              ))}
            </div>
            <small>
              {count(chosen.length, "volume")} selected.
              {total > items.length && ` Search to find the other ${number(total - items.length)}.`}
            </small>
          </>
        )}
      </Loaded>
    </div>
  );
}
