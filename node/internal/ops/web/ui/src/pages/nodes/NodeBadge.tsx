import type { NodeDetail } from "../../api/types";
import { Badge } from "../../components/Badge";
import { stateOf } from "../../api/nodes";

export function NodeBadge({ node }: { node: NodeDetail }) {
  const { tone, label } = stateOf(node);
  return <Badge tone={tone}>{label}</Badge>;
}
