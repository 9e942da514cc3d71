// Tests of a replica with writable clones.
import { send } from "../api/client";
import { usePoll } from "../api/poll";
import type { FailoverTest } from "../api/schema";
import { DialogButton, FormDialog } from "../components/dialog";
import { TextField, type Values } from "../components/form";
import { Card } from "../components/layout";
import { Named } from "../components/named";
import { Table } from "../components/table";
import type { MirrorProps } from "../dialogs/mirror";
import { PointField } from "../dialogs/mirror-roles";
import { useSession } from "../state/authentication";
import { volumeHref } from "../state/route";

function StartDialog({ detail, path }: MirrorProps & { path: string }) {
  async function start(values: Values) {
    await send("POST", `${path}/${encodeURIComponent(values.text("suffix"))}`, { point: values.optional("point") });
    return "Created the clones.";
  }
  return (
    <FormDialog title="Start a test failover" verb="Create clones" action={start}>
      <TextField
        label="Suffix"
        name="suffix"
        defaultValue="test"
        pattern="\w[\w.\-]*"
        hint="The clones are named VOLUME-SUFFIX."
        required
      />
      <PointField detail={detail} />
    </FormDialog>
  );
}

function EndDialog({ test: { suffix, clones }, path }: { test: FailoverTest; path: string }) {
  const end = () => send("DELETE", `${path}/${encodeURIComponent(suffix)}`).then(() => "Ended the test.");
  const loses = (
    <>
      This deletes <Named text={clones.join(", ")} />, with everything that the test has written. The replica is not
      affected.
    </>
  );
  return <FormDialog title="End the test failover" verb="Delete clones" action={end} loses={loses} />;
}

const clonesCell = ({ clones }: FailoverTest) => (
  <div class="row">
    {clones.map((id) => (
      <a key={id} href={volumeHref(id)}>
        <Named text={id} />
      </a>
    ))}
  </div>
);

export function TestFailoverPanel({ detail }: MirrorProps) {
  const { change_cluster } = useSession();
  const path = `/mirrors/${detail.mirror.id}/tests`;
  const tests = usePoll<FailoverTest[]>(path, 30).data ?? [];
  const canStart = change_cluster && detail.mirror.role === "replica" && detail.points.length > 0;
  if (!canStart && tests.length === 0) return null;
  return (
    <Card
      title="Test failover"
      subtitle="Rehearse a recovery on writable clones, while mirroring goes on."
      actions={canStart && <DialogButton dialog={<StartDialog detail={detail} path={path} />}>Start test</DialogButton>}
    >
      <Table
        label="Tests"
        rows={tests}
        rowKey={(test) => test.suffix}
        columns={[
          { title: "Clones", kind: "text", cell: clonesCell },
          {
            title: "Actions",
            kind: "actions",
            hidden: !change_cluster,
            cell: (test) => (
              <DialogButton class="small danger" dialog={<EndDialog test={test} path={path} />}>
                End test
              </DialogButton>
            ),
          },
        ]}
      />
    </Card>
  );
}
