// Applies an action to many items, one request each, and shows every result.
import { useEffect } from "preact/hooks";
import { hasCode, withOneReload } from "../api/client";
import { bytes, count, errorText, number } from "../format";
import { authentication } from "../state/authentication";
import { type Identified, setSelected } from "../state/selection";
import { Store, useStore } from "../state/store";
import { Name, ResultDialog } from "./dialog";
import { Badge, Bar, Notice } from "./indicators";
import { Named } from "./named";
import { Table } from "./table";
import { reportFailure, reportSuccess } from "./toast";

/** Leaves some of the browser's six connections to the page. */
const REQUESTS_AT_ONCE = 3;

interface Item extends Identified {
  name: string;
  project?: { name: string } | null;
}

/** Different projects can use the same name. */
export const fullName = ({ name, project }: Item) => (project ? `${project.name}/${name}` : name);

class Batch<T extends Item> {
  /** An item's error is null if its request has succeeded. */
  readonly errors = new Map<T, string | null>();
  readonly progress = new Store({ running: true });
  stopped = false;
  watched = true;

  constructor(
    readonly title: string,
    readonly items: T[],
  ) {}

  get succeeded() {
    return [...this.errors.values()].filter((error) => error === null).length;
  }

  get summary() {
    return `${number(this.succeeded)} of ${number(this.items.length)} succeeded.`;
  }

  async run(action: (item: T) => Promise<unknown>) {
    const startedAs = authentication.get();
    const queue = this.items.values();
    const work = async () => {
      for (const item of queue) {
        if (this.stopped || authentication.get() !== startedAs) return;
        try {
          await action(item);
          this.errors.set(item, null);
          setSelected([item], false);
        } catch (error) {
          this.errors.set(item, errorText(error));
          // Each further request would only wait for the same outage.
          if (hasCode(error, "unreachable") || hasCode(error, "metadata_unavailable")) this.stopped = true;
        }
        this.progress.set({ running: true });
      }
    };
    const askBeforeLeaving = (event: Event) => event.preventDefault();
    addEventListener("beforeunload", askBeforeLeaving);
    await withOneReload(() => Promise.all(Array.from({ length: REQUESTS_AT_ONCE }, work)));
    removeEventListener("beforeunload", askBeforeLeaving);
    this.progress.set({ running: false });
    if (!this.watched)
      (this.succeeded < this.items.length ? reportFailure : reportSuccess)(`${this.title}: ${this.summary}`);
  }
}

function Outcome({ error }: { error: string | null | undefined }) {
  if (error === undefined) return <Badge>Not attempted</Badge>;
  if (error === null) return <Badge tone="ok">Succeeded</Badge>;
  return (
    <>
      <Badge tone="error">Failed</Badge> <Named text={error} />
    </>
  );
}

function BatchDialog<T extends Item>({ batch, note }: { batch: Batch<T>; note?: string }) {
  const { running } = useStore(batch.progress);
  const { title, items, errors, succeeded, summary } = batch;
  useEffect(
    () => () => {
      batch.watched = false;
    },
    [batch],
  );
  if (running) {
    return (
      <ResultDialog title={title} close="Continue in the background" wide>
        <Bar label="Progress" role="progressbar" value={errors.size} total={items.length} />
        <div class="heading">
          {number(errors.size)} of {number(items.length)}. Keep this tab open.
          <button class="small" onClick={() => (batch.stopped = true)}>
            Stop
          </button>
        </div>
      </ResultDialog>
    );
  }
  const rank = (item: T) => (errors.get(item) ? 0 : errors.has(item) ? 2 : 1);
  return (
    <ResultDialog title={title} wide>
      <Notice tone={succeeded === items.length ? "ok" : "warning"} role="status">
        <strong>{summary}</strong> {succeeded < items.length && "The others stay selected."} {succeeded > 0 && note}
      </Notice>
      <Table
        label="Results"
        rows={items.toSorted((a, b) => rank(a) - rank(b))}
        columns={[
          { title: "Name", kind: "text", cell: (item) => <bdi>{fullName(item)}</bdi> },
          { title: "Result", kind: "text", cell: (item) => <Outcome error={errors.get(item)} /> },
        ]}
      />
    </ResultDialog>
  );
}

/** Starts the requests. A form's action returns the result, which is the dialog that shows them. */
export function runBatch<T extends Item>(
  title: string,
  items: T[],
  action: (item: T) => Promise<unknown>,
  note?: string,
) {
  const batch = new Batch(title, items);
  void batch.run(action);
  return Promise.resolve(<BatchDialog batch={batch} note={note} />);
}

/** Names every volume that an action concerns. */
export function VolumeNames({ volumes }: { volumes: (Item & { size: number; snapshots: number })[] }) {
  return (
    <ul class="bullets scrolling" tabIndex={0} aria-label="Selected volumes">
      {volumes.map((volume) => (
        <li key={volume.id}>
          <Name>{fullName(volume)}</Name> ({bytes(volume.size)})
          {volume.snapshots > 0 && ` and its ${count(volume.snapshots, "snapshot")}`}
        </li>
      ))}
    </ul>
  );
}
