// The snapshot and clone tree. It is a nested list, which the style sheet draws as a diagram.
import { volumePath } from "../api/client";
import { usePoll } from "../api/poll";
import type { Tree, TreeNode } from "../api/schema";
import { Icon } from "../components/icon";
import { Named } from "../components/named";
import { Card } from "../components/layout";
import { Loaded } from "../components/states";
import { bytes, number, time } from "../format";
import { volumeHref } from "../state/route";

function caption(node: TreeNode): string {
  if (node.kind === "deleted") return "Deleted, kept for its clones";
  if (node.kind === "snapshot") return node.taken_at ? time(node.taken_at) : "Snapshot";
  return `${node.parent === null ? "Volume" : "Clone"} · ${bytes(node.size)}`;
}

function NodeBox({ node, current }: { node: TreeNode; current: string }) {
  const content = (
    <>
      <Icon name={node.kind === "deleted" ? "bin" : node.kind} />
      <Named text={node.name} />
      <small>{caption(node)}</small>
    </>
  );
  if (node.kind !== "volume" || node.volume === null) return <div class={`node ${node.kind}`}>{content}</div>;
  return (
    <a class="node" href={volumeHref(node.volume)} aria-current={node.volume === current}>
      {content}
    </a>
  );
}

function Branches({ nodes, parent, current }: { nodes: TreeNode[]; parent: TreeNode["parent"]; current: string }) {
  const children = nodes.filter((node) => node.parent === parent);
  if (children.length === 0) return null;
  return (
    <ul>
      {children.map((node) => (
        <li key={node.id}>
          <NodeBox node={node} current={current} />
          <Branches nodes={nodes} parent={node.id} current={current} />
        </li>
      ))}
    </ul>
  );
}

export function TreePanel({ id }: { id: string }) {
  const tree = usePoll<Tree>(`${volumePath(id)}/tree`, 5);
  if (tree.data && tree.data.nodes.length <= 1) return null;
  return (
    <Card title="Snapshot and clone tree">
      <Loaded from={tree}>
        {({ nodes, omitted }) => (
          <>
            <div class="tree">
              <Branches nodes={nodes} parent={null} current={id} />
            </div>
            {omitted > 0 && <p class="muted">Snapshots and clones that are not shown: {number(omitted)}.</p>}
          </>
        )}
      </Loaded>
    </Card>
  );
}
