// The hosts that the map leaves out: those without OSDs, and those that are only invited.
import { send } from "../api/client";
import { hostPath } from "../api/hosts";
import { usePoll } from "../api/poll";
import type { Host, HostMember } from "../api/schema";
import { Badge, StateBadge } from "../components/indicators";
import { Card } from "../components/layout";
import { Table } from "../components/table";
import { ActionButton } from "../components/toast";
import { time } from "../format";
import { useSession } from "../state/authentication";
import { HostLink, roleList } from "./host";

export function OtherHosts({ mapped }: { mapped: Host[] }) {
  const { change_cluster } = useSession();
  const members = usePoll<HostMember[]>("/hosts", 3).data ?? [];
  const others = members.filter(({ name, state }) => state !== "invited" && !mapped.some((host) => host.name === name));
  const invitations = members.flatMap(({ name, invitation }) => (invitation ? [{ name, ...invitation }] : []));
  return (
    <>
      {others.length > 0 && (
        <Card title="Hosts without OSDs">
          <Table
            label="Hosts without OSDs"
            rows={others}
            rowKey={({ name }) => name}
            columns={[
              { title: "Host", kind: "text", cell: ({ name }) => <HostLink name={name} /> },
              { title: "Roles", kind: "text", cell: ({ roles }) => roleList(roles) },
              { title: "State", cell: ({ state }) => <StateBadge state={state} /> },
            ]}
          />
        </Card>
      )}
      {invitations.length > 0 && (
        <Card title="Invitations">
          <Table
            label="Invitations"
            rows={invitations}
            rowKey={({ name }) => name}
            columns={[
              { title: "Host", kind: "text", cell: ({ name }) => name },
              { title: "Roles", kind: "text", cell: ({ roles }) => roleList(roles) },
              {
                title: "Valid until",
                cell: ({ expired, expires_at }) => (expired ? <Badge tone="warning">Expired</Badge> : time(expires_at)),
              },
              {
                title: "Actions",
                kind: "actions",
                hidden: !change_cluster,
                cell: ({ name }) => (
                  <ActionButton
                    run={() => send("DELETE", `${hostPath(name)}/invitation`)}
                    done={`Withdrew the invitation of ${name}.`}
                  >
                    Withdraw
                  </ActionButton>
                ),
              },
            ]}
          />
        </Card>
      )}
    </>
  );
}
