// Starting a scrub of a pool, an OSD or the whole cluster.
import { send } from "../api/client";
import type { ScrubCount } from "../api/schema";
import { FormDialog } from "../components/dialog";
import { SelectField, type Values } from "../components/form";
import { count } from "../format";

export function ScrubDialog({ pool, osd }: { pool?: string; osd?: number }) {
  async function start(values: Values) {
    const { pgs } = await send<ScrubCount>("POST", "/scrubs", { pool, osd, deep: values.text("depth") === "Deep" });
    return `Queued ${count(pgs, "PG")}. The Scrubs page shows the progress.`;
  }
  const subject = pool ? `pool ${pool}` : osd === undefined ? "all pools" : `osd.${osd}`;
  return (
    <FormDialog title={`Scrub ${subject}`} verb="Start scrub" action={start}>
      <SelectField
        label="Depth"
        name="depth"
        options={["Light", "Deep"]}
        hint="A light scrub compares the copies' versions and checksums. A deep one also reads every block, and repairs damaged ones."
      />
      <p>The scrub starts now, also outside the scrub windows, and yields to clients.</p>
    </FormDialog>
  );
}
