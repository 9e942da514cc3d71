// Removing a host, after its plan shows what moves and what is lost.
import { useState } from "preact/hooks";
import { send } from "../api/client";
import { hostPath } from "../api/hosts";
import { usePoll } from "../api/poll";
import type { HostRemoval, HostRemovalPlan } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { Checkbox } from "../components/form";
import { Notice } from "../components/indicators";
import { Loaded } from "../components/states";
import { count } from "../format";
import { Prose } from "../panels/health";
import { navigate } from "../state/route";

const copies = (number: number) => count(number, "PG copy", "PG copies");

function Outlook({ plan: { refusal, copies_to_move } }: { plan: HostRemovalPlan }) {
  if (refusal)
    return (
      <Notice tone="error">
        <Prose text={refusal} />
      </Notice>
    );
  if (copies_to_move === 0) return <p>No data has to move first.</p>;
  return (
    <p>
      {copies(copies_to_move)} must move to other hosts first. That can take hours, and continues if you close the
      browser. Then come back to this page to finish the removal.
    </p>
  );
}

export function RemoveHostDialog({ host }: { host: string }) {
  const [force, setForce] = useState(false);
  const whatIf = usePoll<HostRemovalPlan>(`${hostPath(host)}/removal-plan?force=${force}`, 15);
  const plan = whatIf.data?.refusal === null ? whatIf.data : undefined;
  async function remove() {
    const { removed } = await send<HostRemoval>("DELETE", `${hostPath(host)}?force=${force}`);
    if (!removed) return `Started moving the data off ${host}.`;
    navigate("#/hosts");
    return `Removed ${host}. Stop its daemons.`;
  }
  const loses = plan && (
    <>
      <Name>{host}</Name> loses its certificates
      {plan.daemons.length > 0 && `, and the cluster loses ${plan.daemons.join(", ")}`}.
      {plan.copies_abandoned > 0 && ` ${copies(plan.copies_abandoned)} on OSDs that are down will be abandoned.`} Its
      disks are not erased.
      {plan.has_ca_key && " It has the key of the cluster's CA, so delete its credentials afterwards."}
    </>
  );
  return (
    <FormDialog title={`Remove ${host}`} verb="Remove" action={remove} disabled={!plan} loses={loses} confirm={host}>
      <Loaded from={whatIf}>{(loaded) => <Outlook plan={loaded} />}</Loaded>
      <Checkbox
        label="Force"
        name="force"
        hint="Does not wait for OSDs that are down, and lets copies share a failure domain. It never drops the last copy."
        onChange={setForce}
      />
    </FormDialog>
  );
}
