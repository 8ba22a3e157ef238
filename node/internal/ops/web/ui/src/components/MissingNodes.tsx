import { groupBy } from "../lib/collections";
import { NodeLinks } from "./NodeLinks";
import { Notice } from "./Notice";

/** Warns that a cluster-wide answer lacks some nodes. */
export function MissingNodes({ missing }: { missing: { node: string; reason: string }[] }) {
  if (missing.length === 0) return null;
  return (
    <Notice tone="warn">
      {[...groupBy(missing, ({ reason }) => reason)].map(([reason, nodes]) => (
        <p key={reason}>
          No data from <NodeLinks ids={nodes.map(({ node }) => node)} />: {reason}.
        </p>
      ))}
    </Notice>
  );
}
