// Changing how many copies a pool keeps and where, after a plan shows what would move.
import { get, poolPath, send } from "../api/client";
import type { PoolDetail, PoolPlan } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { NumberField, SelectField, type Values } from "../components/form";
import { Notice } from "../components/indicators";
import { Facts } from "../components/layout";
import { Table } from "../components/table";
import { bytes, count, duration, number } from "../format";
import { changesFrom, DOMAINS, ScopeFields } from "./pool-fields";

const LABELS = {
  replicas: "Replicas",
  min_size: "Replicas needed to write",
  failure_domain: "Failure domain",
  pgs: "Placement groups",
  class: "Device class",
  zone: "Zone",
};

const placementOf = (detail: PoolDetail) => ({
  replicas: detail.replicas,
  min_size: detail.min_size_fixed ? detail.min_size : 0,
  failure_domain: detail.pool.failure_domain,
  pgs: detail.pgs_fixed ? detail.pg_target : 0,
  class: detail.class ?? "any",
  zone: detail.zone ?? "any",
});

type Changes = Partial<ReturnType<typeof placementOf>>;

function risksOf(plan: PoolPlan, { replicas, min_size }: Required<Changes>, coded: boolean): string[] {
  const full = plan.osds.filter(({ fits }) => !fits).map(({ id }) => `osd.${id}`);
  const needed = min_size === 0 ? Math.max(replicas - 1, 1) : Math.min(min_size, replicas);
  return [
    full.length > 0 && `There is too little free space on ${full.join(", ")}, so the moves could not finish.`,
    plan.pgs_sharing_domain > 0 &&
      `${count(plan.pgs_sharing_domain, "PG")} would have several copies in one failure domain.`,
    replicas > 1 && needed === replicas && "Writes would stop whenever one OSD is down.",
    !coded && replicas > 1 && needed === 1 && "After a failure, writes would continue with a single copy.",
  ].filter((risk) => risk !== false);
}

function PlanDialog({ detail, changes, plan }: { detail: PoolDetail; changes: Changes; plan: PoolPlan }) {
  const { name, pgs } = detail.pool;
  const before = placementOf(detail);
  const after = { ...before, ...changes };
  async function apply() {
    await send("POST", `${poolPath(name)}/placement`, changes);
    return `Changed pool ${name}.${plan.copies > 0 ? " Its data moves in the background." : ""}`;
  }
  const loses = after.replicas < before.replicas && (
    <>
      Every volume in <Name>{name}</Name> loses {before.replicas - after.replicas} of its {before.replicas} copies. The
      failure of {count(after.replicas, "OSD")} can then destroy its data.
    </>
  );
  const changed = (Object.keys(LABELS) as (keyof Changes)[]).filter((key) => before[key] !== after[key]);
  return (
    <FormDialog title={`Plan for pool ${name}`} verb="Apply" action={apply} loses={loses} confirm={name}>
      <ul class="bullets">
        {changed.map((key) => (
          <li key={key}>
            {LABELS[key]}: from {before[key] || "automatic"} to <strong>{after[key] || "automatic"}</strong>
          </li>
        ))}
        {plan.pgs > pgs && (
          <li>
            The {number(pgs)} PGs split into {number(plan.pgs)}. They never merge again.
          </li>
        )}
      </ul>
      {plan.copies > 0 ? (
        <Facts
          of={{
            "Data to move": bytes(plan.bytes),
            "PG copies": number(plan.copies),
            "Time under load": duration(Math.max(1, plan.seconds)),
          }}
        />
      ) : (
        <p>No data has to be copied.</p>
      )}
      <Table
        label="PG copies by OSD"
        rows={plan.osds}
        columns={[
          { title: "OSD", cell: (osd) => `osd.${osd.id}` },
          { title: "Copies gained", kind: "number", cell: (osd) => number(osd.copies_gained) },
          { title: "Copies removed", kind: "number", cell: (osd) => number(osd.copies_lost) },
        ]}
      />
      {risksOf(plan, after, detail.erasure_code !== null).map((risk) => (
        <Notice key={risk} tone="warning">
          {risk}
        </Notice>
      ))}
    </FormDialog>
  );
}

export function PlacementDialog({ detail }: { detail: PoolDetail }) {
  const before = placementOf(detail);
  async function review(values: Values) {
    const changes = changesFrom<Changes>(before, {
      replicas: values.optionalNumber("replicas"),
      min_size: values.optionalNumber("min_size") ?? 0,
      failure_domain: values.text("failure_domain"),
      pgs: values.number("pgs"),
      class: values.text("class"),
      zone: values.text("zone"),
    });
    const query = new URLSearchParams(Object.entries(changes).map(([key, value]) => [key, String(value)]));
    const plan = await get<PoolPlan>(`${poolPath(detail.pool.name)}/placement-plan?${query.toString()}`);
    return <PlanDialog detail={detail} changes={changes} plan={plan} />;
  }
  const coded = detail.erasure_code !== null;
  const least = 2 ** Math.ceil(Math.log2(detail.pool.pgs));
  const counts = [...new Set([least, 2 * least, 4 * least, 8 * least, detail.pg_target])].map(String);
  return (
    <FormDialog title="Change the placement" verb="Show plan" action={review}>
      {coded && (
        <p>The erasure code {detail.erasure_code} is fixed. For another one, move the volumes to a new pool.</p>
      )}
      <div class="fields">
        {!coded && (
          <NumberField
            label={LABELS.replicas}
            name="replicas"
            defaultValue={`${before.replicas}`}
            min={1}
            max={16}
            required
          />
        )}
        <NumberField
          label={coded ? "Shards needed to write" : LABELS.min_size}
          name="min_size"
          defaultValue={before.min_size === 0 ? "" : `${before.min_size}`}
          placeholder="Automatic"
          min={1}
          max={20}
        />
      </div>
      <div class="fields">
        <SelectField
          label={LABELS.failure_domain}
          name="failure_domain"
          defaultValue={before.failure_domain}
          options={DOMAINS}
        />
        <SelectField
          label={LABELS.pgs}
          name="pgs"
          defaultValue={`${before.pgs}`}
          options={[["0", "Automatic"], ...counts]}
        />
      </div>
      <ScopeFields before={detail} />
    </FormDialog>
  );
}
