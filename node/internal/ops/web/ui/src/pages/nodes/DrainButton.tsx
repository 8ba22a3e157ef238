import { post } from "../../api/client";
import { nodeLabel } from "../../api/names";
import { refreshAll } from "../../api/poll";
import type { NodeDetail, Session } from "../../api/types";
import { ActionButton } from "../../components/ActionButton";
import { Confirm } from "../../components/Confirm";
import { DrainDialog } from "./DrainDialog";

export function DrainButton({ node, session }: { node: NodeDetail; session: Session }) {
  const request = async (params: Record<string, string>) => {
    await post("nodes/drain", { node: node.id, confirm: node.id, ...params });
    refreshAll();
  };
  // The keys close an open dialog if someone else starts or ends the drain.
  return node.draining ? (
    <ActionButton
      key="undo"
      session={session}
      label="Stop draining…"
      dialog={(close) => (
        <Confirm
          title={`Stop draining node ${nodeLabel(node.id, node.name)}?`}
          verb="Stop draining"
          action={() => request({ undo: "true" })}
          onClose={close}
        >
          <p>The node takes its share of the partitions again, and their data moves back to it.</p>
        </Confirm>
      )}
    />
  ) : (
    <ActionButton
      key="drain"
      session={session}
      label="Drain…"
      dialog={(close) => <DrainDialog node={node} action={() => request({})} onClose={close} />}
    />
  );
}
