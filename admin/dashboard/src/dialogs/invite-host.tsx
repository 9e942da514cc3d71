// Inviting a host, and the join command that is shown only once.
import { useState } from "preact/hooks";
import { send } from "../api/client";
import type { JoinCommand } from "../api/schema";
import { Copyable } from "../components/copyable";
import { FormDialog, Name, ResultDialog } from "../components/dialog";
import { Checkbox, durationOption, type Option, SelectField, TextField, type Values } from "../components/form";
import { Notice } from "../components/indicators";
import { PoolPicker } from "../components/pickers";
import { DAY, HOUR, time } from "../format";

const PURPOSES: Option[] = [
  ["default", "Storage host"],
  ["hypervisor", "Hypervisor"],
  ["custom", "Custom roles"],
];

const ROLES = {
  osd: "Stores data on its disks.",
  gateway: "Serves volumes to clients.",
  api: "Serves the dashboard and the volume API.",
  mds: "Runs a metadata node, and receives the key of the cluster's CA.",
  admin: "Runs any command.",
};

export function InviteHostDialog() {
  const [purpose, setPurpose] = useState("default");
  async function invite(values: Values) {
    const [name, roles, pool] = [values.text("name").trim(), values.all("roles"), values.optional("pool")];
    // Otherwise the token would grant the default roles.
    if (purpose === "custom" && roles.length === 0) throw new Error("Choose at least one role.");
    if (purpose === "hypervisor" && !pool) throw new Error("A hypervisor needs a pool. Create one first.");
    const host = {
      name,
      roles,
      hypervisor_pool: pool,
      jobs: values.checked("jobs"),
      seconds: values.number("seconds"),
    };
    const join = await send<JoinCommand>("POST", "/hosts", host);
    return (
      <ResultDialog title="The host is invited">
        <p>
          Install Ashlar on <Name>{name}</Name>, and run this there as root before {time(join.expires_at)}.
        </p>
        <Copyable label="Join command" text={join.command} />
        <Notice tone="warning">
          This command is shown only once. Keep it secret: it grants{" "}
          {pool ? `access to all volumes of the pool ${pool}` : `the roles ${join.roles.join(", ")}`}.
        </Notice>
      </ResultDialog>
    );
  }
  return (
    <FormDialog title="Invite a host" verb="Invite" action={invite}>
      <TextField label="Name" name="name" hint="Letters, digits, dots, hyphens and underscores." required />
      <SelectField label="Purpose" name="purpose" options={PURPOSES} onChange={setPurpose} />
      {purpose === "hypervisor" && <PoolPicker label="Pool" name="pool" />}
      {purpose === "custom" && (
        <div class="stack tight" role="group" aria-label="Roles">
          {Object.entries(ROLES).map(([role, hint]) => (
            <Checkbox key={role} label={role} name="roles" value={role} hint={hint} />
          ))}
          <Checkbox
            label="Run jobs"
            name="jobs"
            hint="Its gateway flattens and migrates any volume, and sees its data."
          />
        </div>
      )}
      <SelectField label="Valid for" name="seconds" options={[HOUR, DAY, 7 * DAY].map(durationOption)} />
    </FormDialog>
  );
}
