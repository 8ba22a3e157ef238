import type { NodeDetail } from "../../api/types";
import { Card } from "../../components/Card";
import { Facts } from "../../components/Facts";
import { Prose } from "../../components/Prose";

export function NodeFacts({ node, serving }: { node: NodeDetail; serving: boolean }) {
  const { report } = node;
  return (
    <Card title="Details">
      <Facts
        facts={{
          ID: <span class="mono">{node.id}</span>,
          Name: node.name,
          Zone: node.zone || "None",
          Version: node.version,
          "Peer address": node.peer_addr,
          "Gossip address": node.gossip_addr,
          "Admin address": node.admin_addr,
          Slot: node.slot < 0 ? "None yet" : node.slot,
          "Boot number": node.boot,
          [`Why ${report?.lifecycle?.state}`]: report?.lifecycle?.reason && <Prose text={report.lifecycle.reason} />,
          [report?.ready ? "Limitations" : "Not ready"]: report?.reasons && <Prose text={report.reasons.join("; ")} />,
          Settings: !serving && node.alive && "Shown by the console at this node's admin address",
        }}
      />
    </Card>
  );
}
