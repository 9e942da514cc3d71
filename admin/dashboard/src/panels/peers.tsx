// The clusters that this one is paired with or has invited.
import { send } from "../api/client";
import { usePoll } from "../api/poll";
import type { LinkState, MirrorPeer, Pairing, Pairings, PeerInvitation } from "../api/schema";
import { DialogButton } from "../components/dialog";
import { Badge, Notice, type Tone } from "../components/indicators";
import { Card } from "../components/layout";
import { Loaded } from "../components/states";
import { Table } from "../components/table";
import { ActionButton } from "../components/toast";
import { AddPeerDialog, EditPeerDialog, InvitePeerDialog, peerPath, RemovePeerDialog } from "../dialogs/peer";
import { number, sentence, throughput, time, words } from "../format";
import { useSession } from "../state/authentication";
import { lag } from "./mirror-status";

const LINK_TONES: Record<LinkState, Tone> = {
  connecting: "info",
  connected: "ok",
  unreachable: "warning",
  not_running: "warning",
};

interface Row {
  name: string;
  /** Only a peer with mirrors has a link, even after its removal. */
  link?: MirrorPeer;
  pairing?: Pairing;
  invitation?: PeerInvitation;
}

function join(links: MirrorPeer[], { peers = [], invitations = [] }: Partial<Pairings> = {}): Row[] {
  return [...new Set([...links, ...peers, ...invitations].map(({ name }) => name))].sort().map((name) => {
    const named = (item: { name: string }) => item.name === name;
    return { name, link: links.find(named), pairing: peers.find(named), invitation: invitations.find(named) };
  });
}

function peerCell({ name, link, pairing, invitation }: Row) {
  return (
    <>
      <bdi>{name}</bdi>{" "}
      <small>
        {pairing?.address}
        {pairing?.bandwidth && `, up to ${throughput(pairing.bandwidth)}`}
      </small>
      {invitation && <p class="muted">Token valid until {time(invitation.expires_at)}</p>}
      {link?.error && <p class="muted">{sentence(link.error)}</p>}
    </>
  );
}

const linkCell = ({ link, pairing }: Row) => (
  <Badge tone={link && LINK_TONES[link.state]}>{words(link?.state ?? (pairing ? "paired" : "invited"))}</Badge>
);

function actions({ name, link, pairing, invitation }: Row) {
  if (!pairing)
    return (
      invitation && (
        <ActionButton run={() => send("DELETE", peerPath(name))} done="Cancelled the token.">
          Cancel token
        </ActionButton>
      )
    );
  return (
    <>
      <DialogButton class="small" dialog={<EditPeerDialog peer={pairing} />}>
        Edit
      </DialogButton>
      <DialogButton class="small danger" dialog={<RemovePeerDialog name={name} mirrors={link?.mirrors ?? 0} />}>
        Remove
      </DialogButton>
    </>
  );
}

export function PeersPanel() {
  const { change_cluster } = useSession();
  const links = usePoll<MirrorPeer[]>("/mirror-peers");
  const pairings = usePoll<Pairings>("/mirror-pairings", 5).data;
  const endpoint = pairings?.endpoint;
  const buttons = change_cluster && endpoint && (
    <>
      <DialogButton dialog={<InvitePeerDialog endpoint={endpoint} />}>Invite peer</DialogButton>
      <DialogButton dialog={<AddPeerDialog endpoint={endpoint} />}>Add peer</DialogButton>
    </>
  );
  return (
    <Card title="Peers" actions={buttons}>
      {endpoint === null && (
        <Notice tone="info">
          This cluster has no mirror endpoint. Add <code>mirror_listen = "IP:7380"</code> at the top of{" "}
          <code>/etc/ashlar/api.toml</code> and restart the API, or run <code>ashlar up --mirror-listen IP</code> for a
          development cluster.
        </Notice>
      )}
      <Loaded from={links}>
        {(all) => (
          <Table
            label="Peers"
            rows={join(all, pairings)}
            rowKey={(row) => row.name}
            empty={
              endpoint && <p class="muted">To pair two clusters, invite a peer on one, and add it on the other.</p>
            }
            columns={[
              { title: "Peer", kind: "text", cell: peerCell },
              { title: "Link", cell: linkCell },
              { title: "Last contact", cell: ({ link }) => time(link?.reached_at ?? null) },
              { title: "Mirrors", kind: "number", cell: ({ link }) => number(link?.mirrors ?? 0) },
              { title: "RPO missed", kind: "number", cell: ({ link }) => number(link?.rpo_missed ?? 0) },
              { title: "Worst RPO", kind: "number", cell: ({ link }) => lag(link?.lag_seconds_max ?? null) },
              { title: "Actions", kind: "actions", cell: actions, hidden: !change_cluster },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
