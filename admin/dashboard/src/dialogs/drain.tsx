// Draining an OSD, after a what-if shows the effect.
import { send } from "../api/client";
import { usePoll } from "../api/poll";
import type { DrainPlan } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { Notice } from "../components/indicators";
import { Facts } from "../components/layout";
import { Loaded } from "../components/states";
import { Table } from "../components/table";
import { bytes, count, duration, number } from "../format";

function Outcome({ plan }: { plan: DrainPlan }) {
  if (!plan.possible) {
    return (
      <Notice tone="error">
        This OSD cannot be drained: no other OSD can take {count(plan.copies_stuck, "PG copy", "PG copies")}. Add a disk
        first.
      </Notice>
    );
  }
  const risks = Object.entries({
    "would be unavailable": plan.pgs_unavailable,
    "would not accept writes": plan.pgs_read_only,
    "would have several copies in one failure domain": plan.pgs_sharing_domain,
  }).filter(([, pgs]) => pgs > 0);
  if (risks.length === 0) return <Notice tone="ok">All data stays available.</Notice>;
  return (
    <Notice tone="warning">
      {risks.map(([risk, pgs]) => (
        <p key={risk}>
          {count(pgs, "PG")} {risk}.
        </p>
      ))}
    </Notice>
  );
}

function Moves({ plan }: { plan: DrainPlan }) {
  return (
    <>
      <Facts
        of={{
          "Data to move": bytes(plan.bytes),
          "PG copies": number(plan.copies),
          "Time under load": duration(plan.seconds),
        }}
      />
      <Table
        label="PG copies by OSD"
        rows={plan.osds.filter((osd) => osd.copies_before !== osd.copies_after)}
        columns={[
          { title: "OSD", cell: (osd) => `osd.${osd.id}` },
          { title: "Copies now", kind: "number", cell: (osd) => number(osd.copies_before) },
          { title: "Copies after", kind: "number", cell: (osd) => number(osd.copies_after) },
        ]}
      />
    </>
  );
}

export function DrainDialog({ id, host }: { id: number; host: string }) {
  const whatIf = usePoll<DrainPlan>(`/osds/${id}/drain-plan`, 15);
  async function drain() {
    await send("PUT", `/osds/${id}/drain`);
    return `Started draining osd.${id}. The Jobs page shows the progress.`;
  }
  return (
    <FormDialog title={`Drain osd.${id}`} verb="Drain" action={drain} disabled={!whatIf.data?.possible}>
      <p>
        Draining moves all data off this disk of <Name>{host}</Name>. This is what would happen:
      </p>
      <Loaded from={whatIf}>
        {(plan) => (
          <>
            <Outcome plan={plan} />
            {plan.possible && <Moves plan={plan} />}
          </>
        )}
      </Loaded>
    </FormDialog>
  );
}
