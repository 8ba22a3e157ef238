import type { Ring } from "../../api/types";
import { Facts } from "../../components/Facts";
import { NodeLinks } from "../../components/NodeLinks";
import { bytes, count, duration, plural } from "../../lib/format";

export function Rebalancing({ ring }: { ring: Ring }) {
  const { transfer, cluster } = ring;
  const { moving, planned } = transfer;
  const pending = Math.min(cluster.partitions, moving + planned);
  if (pending === 0) return <p class="muted">No partition is moving.</p>;

  const placed = cluster.partitions - pending;
  const nodesWith = (field: "in" | "out") => {
    const ids = (ring.nodes ?? []).filter((node) => node[field] > 0).map((node) => node.id);
    return ids.length > 0 && <NodeLinks ids={ids} />;
  };
  return (
    <>
      <div class="progress">
        <strong>
          {count(placed)} of {count(cluster.partitions)} partitions in place
        </strong>
        <progress aria-label="Partitions in place" value={placed} max={cluster.partitions} />
      </div>
      <Facts
        facts={{
          Partitions: `${count(moving)} moving, ${count(planned)} waiting (${transfer.at_once} at a time)`,
          Remaining: `${plural(transfer.left_replicas, "replica")}, about ${bytes(transfer.left_bytes)}`,
          Rate: `${bytes(transfer.bytes_per_second)}/s`,
          "Time left":
            transfer.seconds_left < 0 ? "Not known yet" : `About ${duration(Math.ceil(transfer.seconds_left))}`,
          From: nodesWith("out"),
          To: nodesWith("in"),
          "Not counted": transfer.silent ? `${plural(transfer.silent, "node")} that did not report in time` : undefined,
        }}
      />
    </>
  );
}
