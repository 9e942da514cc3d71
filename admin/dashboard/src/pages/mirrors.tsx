// The peers of this cluster, and the mirrors that it shares with them.
import { usePoll } from "../api/poll";
import type { LinkState, Mirror, MirrorPeer } from "../api/schema";
import { Badge, type Tone } from "../components/indicators";
import { Card, Page } from "../components/layout";
import { PagedList } from "../components/paged-list";
import { Empty, Loaded } from "../components/states";
import { Table } from "../components/table";
import { count, duration, number, sentence, time, words } from "../format";
import { AchievedRpo, lag, MirrorState } from "../panels/mirror-status";

const LINK_TONES: Record<LinkState, Tone> = {
  connecting: "info",
  connected: "ok",
  unreachable: "warning",
  not_running: "warning",
};

function Peers({ peers }: { peers: MirrorPeer[] }) {
  return (
    <Card title="Peers">
      <Table
        label="Peers"
        rows={peers}
        rowKey={(peer) => peer.name}
        columns={[
          {
            title: "Peer",
            kind: "text",
            cell: ({ name, error }) => (
              <>
                <bdi>{name}</bdi>
                {error && <p class="muted">{sentence(error)}</p>}
              </>
            ),
          },
          { title: "Link", cell: ({ state }) => <Badge tone={LINK_TONES[state]}>{words(state)}</Badge> },
          { title: "Last contact", cell: (peer) => time(peer.reached_at) },
          { title: "Mirrors", kind: "number", cell: (peer) => number(peer.mirrors) },
          { title: "RPO missed", kind: "number", cell: (peer) => number(peer.rpo_missed) },
          { title: "Worst achieved RPO", kind: "number", cell: (peer) => lag(peer.lag_seconds_max) },
        ]}
      />
    </Card>
  );
}

function nameCell({ id, name, volumes, error }: Mirror) {
  return (
    <>
      <a href={`#/mirrors/${id}`}>
        <bdi>{name}</bdi>
      </a>{" "}
      {volumes > 1 && <small>{count(volumes, "volume")}</small>}
      {error && <p class="muted">{sentence(error)}</p>}
    </>
  );
}

export function MirrorsPage() {
  const peers = usePoll<MirrorPeer[]>("/mirror-peers");
  return (
    <Page title="Mirrors" subtitle="The achieved RPO is the period whose writes a failover could lose now.">
      <Loaded from={peers}>{(all) => all.length > 0 && <Peers peers={all} />}</Loaded>
      <PagedList<Mirror>
        path="/mirrors"
        noun="mirrors"
        empty={
          <Empty icon="mirror" title="No mirrors">
            Pair two clusters with <code>ashlar mirror peer</code>, then run <code>ashlar mirror enable</code>.
          </Empty>
        }
        columns={[
          { title: "Mirror", kind: "text", cell: nameCell },
          { title: "Peer", cell: (mirror) => mirror.peer },
          { title: "Role here", cell: (mirror) => words(mirror.role) },
          { title: "State", cell: (mirror) => <MirrorState mirror={mirror} /> },
          { title: "RPO", kind: "number", cell: (mirror) => duration(mirror.rpo_seconds) },
          { title: "Achieved RPO", kind: "number", cell: (mirror) => <AchievedRpo mirror={mirror} /> },
        ]}
      />
    </Page>
  );
}
