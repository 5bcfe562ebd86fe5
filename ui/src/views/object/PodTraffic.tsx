// How a node reaches the pods of other nodes.

import type { Node } from "../../api/types";
import { Badge, Card } from "../../components/basics";
import { capitalize, count, printable } from "../../lib/format";
import { type Paths, trafficOf } from "../../lib/paths";

function Group({ paths }: { paths: Paths }) {
  const names = paths.count > paths.nodes.length ? [...paths.nodes, "…"] : paths.nodes;
  return (
    <li>
      <div class="head">
        <Badge tone={paths.tone}>{printable(capitalize(paths.how))}</Badge>
        <span class="pods">{count(paths.count, "node")}</span>
      </div>
      <p>{printable(names.join(", "))}</p>
    </li>
  );
}

function Remark({ title, text }: { title: string; text: string }) {
  return (
    <li>
      <strong>{title}</strong>
      <p>{printable(text)}</p>
    </li>
  );
}

export function PodTraffic({ node }: { node: Node }) {
  const { enforced, paths, nat, problem } = trafficOf(node);
  const isReady = node.status?.conditions?.some(({ type, status }) => type === "Ready" && status === "True");
  const isClear = !enforced && paths.length === 0;
  return (
    <Card title="Pod traffic" flush>
      <ul class="events">
        {!isReady && <Remark title="Out of date" text="The node is not ready. This is its last report." />}
        {problem && <Remark title="WireGuard fails" text={problem} />}
        {enforced && <Remark title="Always encrypted" text="It sends and accepts no pod traffic in the clear." />}
        {isClear && <Remark title="Clear" text="Its pod traffic to other nodes is not encrypted." />}
        {paths.map((group, index) => (
          <Group key={index} paths={group} />
        ))}
        {nat && <Remark title="Behind NAT" text={`The masters see it at ${nat}.`} />}
      </ul>
    </Card>
  );
}
