import { nodeLabel } from "../../api/names";
import { usePoll } from "../../api/poll";
import type { NodeDetail } from "../../api/types";
import { Confirm } from "../../components/Confirm";
import { Facts } from "../../components/Facts";
import { Loaded } from "../../components/Loaded";
import { NodeLinks } from "../../components/NodeLinks";
import { Notice } from "../../components/Notice";
import { Prose } from "../../components/Prose";
import { bytes, duration, plural } from "../../lib/format";

interface Props {
  node: NodeDetail;
  action: () => Promise<void>;
  onClose: () => void;
}

/** Shows the moves that a drain would cause. It can be confirmed only while there is a current, possible plan. */
export function DrainDialog({ node, action, onClose }: Props) {
  const plan = usePoll("plan", 10, { without: node.id });
  const possible = plan.data !== undefined && !plan.error && !plan.data.impossible;
  return (
    <Confirm
      title={`Drain node ${nodeLabel(node.id, node.name)}?`}
      verb="Drain node"
      danger
      disabled={!possible}
      action={action}
      onClose={onClose}
    >
      <p>
        The node at {node.peer_addr} hands its partitions to the other nodes and keeps serving clients. The drain lasts
        until you stop it or the node restarts.
      </p>
      <Loaded from={plan}>
        {({ impossible, partitions, replicas, bytes: size, seconds, nodes }) => {
          const receivers = (nodes ?? []).filter((other) => other.in > 0).map((other) => other.id);
          return impossible ? (
            <Notice tone="warn">
              <strong>This node cannot be drained.</strong> <Prose text={impossible} />
            </Notice>
          ) : (
            <Facts
              facts={{
                Moves: `${plural(partitions, "partition")} (${plural(replicas, "replica")})`,
                Data: `About ${bytes(size)}`,
                To: receivers.length > 0 && <NodeLinks ids={receivers} />,
                Duration: seconds < 0 ? "Not known yet" : `About ${duration(Math.ceil(seconds))}`,
              }}
            />
          );
        }}
      </Loaded>
    </Confirm>
  );
}
