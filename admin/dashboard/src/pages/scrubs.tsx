// The progress and age of each pool's scrubs, and what they have found.
import { send } from "../api/client";
import { usePoll } from "../api/poll";
import type { PoolScrubs, ScrubAge, ScrubFinding, Scrubs, ScrubSummary } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Badge, Bar } from "../components/indicators";
import { Card, Page } from "../components/layout";
import { Empty, Loaded } from "../components/states";
import { Table } from "../components/table";
import { ActionButton } from "../components/toast";
import { ScrubDialog } from "../dialogs/scrub";
import { count, duration, number, time } from "../format";
import { useSession } from "../state/authentication";
import { poolHref } from "../state/route";

function Progress({ summary: { pgs, to_go, deep_to_go, blocked } }: { summary: ScrubSummary }) {
  if (to_go === 0) return <Badge>Idle</Badge>;
  return (
    <div class="stack tight">
      {number(to_go)} of {count(pgs, "PG")} to go{deep_to_go > 0 && `, ${number(deep_to_go)} deep`}
      <Bar label="Progress" role="progressbar" value={pgs - to_go} total={pgs} />
      {blocked > 0 && <small>{count(blocked, "PG waits", "PGs wait")} for an OSD or for recovery.</small>}
    </div>
  );
}

function Age({ of: { never, oldest_at }, overdue, now }: { of: ScrubAge; overdue: boolean; now: number }) {
  const within = `All within ${duration(Math.max(1, now - (oldest_at ?? 0)))}`;
  return (
    <>
      {oldest_at === null ? "None yet" : never > 0 ? `${count(never, "PG")} not yet` : within}{" "}
      {overdue && <Badge tone="warning">Overdue</Badge>}
    </>
  );
}

const actions = ({ pool, summary }: PoolScrubs) => (
  <>
    {summary.to_go > 0 && (
      <ActionButton run={() => send("DELETE", `/scrubs?pool=${encodeURIComponent(pool)}`)} done="Cancelled the scrubs.">
        Cancel
      </ActionButton>
    )}
    <DialogButton class="small" dialog={<ScrubDialog pool={pool} />}>
      Scrub
    </DialogButton>
  </>
);

const result = ({ mismatches, unrepaired_blocks, repaired_blocks }: ScrubFinding) => (
  <div class="row">
    {mismatches > 0 && <Badge tone="error">Copies of {count(mismatches, "chunk")} differ</Badge>}
    {unrepaired_blocks > 0 && <Badge tone="error">{count(unrepaired_blocks, "damaged block")} left</Badge>}
    {repaired_blocks > 0 && <Badge tone="ok">{count(repaired_blocks, "block")} repaired</Badge>}
  </div>
);

function Findings({ scrubs: { findings, findings_total } }: { scrubs: Scrubs }) {
  return (
    <Card
      title="Findings"
      subtitle={findings_total > findings.length && `The first ${findings.length} of ${count(findings_total, "PG")}`}
    >
      <Table
        label="Findings"
        rows={findings}
        columns={[
          { title: "PG", cell: ({ pg }) => pg },
          { title: "Pool", cell: ({ pool }) => pool },
          { title: "Result", kind: "text", cell: result },
          { title: "OSDs", cell: ({ osds }) => osds.map((id) => `osd.${id}`).join(", ") },
          { title: "Found", cell: ({ found_at }) => time(found_at) },
        ]}
        empty={
          <Empty icon="ok" title="No findings">
            Damaged blocks and copies that differ appear here.
          </Empty>
        }
      />
    </Card>
  );
}

/** `now` is the server's time, since the browser's clock may be wrong. */
export function ScrubsPage({ now = Date.now() / 1000 }: { now?: number }) {
  const { change_cluster } = useSession();
  const resource = usePoll<Scrubs>("/scrubs");
  return (
    <Page
      title="Scrubs"
      subtitle="Each placement group (PG) gets a light scrub every day, and a deep one every week."
      actions={
        change_cluster && (
          <DialogButton class="primary" dialog={<ScrubDialog />}>
            Scrub all pools
          </DialogButton>
        )
      }
    >
      <Loaded from={resource}>
        {(scrubs) => (
          <>
            <div class="card">
              <Table
                label="Scrubs by pool"
                rows={scrubs.pools}
                rowKey={({ pool }) => pool}
                columns={[
                  { title: "Pool", cell: ({ pool }) => <a href={poolHref(pool)}>{pool}</a> },
                  { title: "Progress", kind: "text", cell: ({ summary }) => <Progress summary={summary} /> },
                  {
                    title: "Last scrub",
                    cell: (row) => <Age of={row.summary.light} overdue={row.light_overdue} now={now} />,
                  },
                  {
                    title: "Last deep scrub",
                    cell: (row) => <Age of={row.summary.deep} overdue={row.deep_overdue} now={now} />,
                  },
                  { title: "Actions", kind: "actions", cell: actions, hidden: !change_cluster },
                ]}
                empty={
                  <Empty icon="pool" title="No pools">
                    There is nothing to scrub.
                  </Empty>
                }
              />
            </div>
            <Findings scrubs={scrubs} />
          </>
        )}
      </Loaded>
    </Page>
  );
}
