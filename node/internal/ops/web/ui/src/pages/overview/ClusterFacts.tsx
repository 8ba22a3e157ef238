import type { Status } from "../../api/types";
import { Card } from "../../components/Card";
import { Facts } from "../../components/Facts";
import { NodeLink } from "../../components/NodeLink";
import { capitalize, count, plural } from "../../lib/format";
import { href } from "../../lib/route";

export function ClusterFacts({ status }: { status: Status }) {
  const { cluster, recoveries, under_replicated: under, transfer, loading } = status;
  const [n, r, w] = cluster.quorum.split(":");
  const partitions = (amount: number | undefined, text: string) =>
    amount ? `${plural(amount, "partition")} ${text}` : undefined;
  return (
    <Card title="Cluster">
      <Facts
        facts={{
          Name: cluster.name,
          ID: cluster.id && <span class="mono">{cluster.id}</span>,
          Bootstrap: capitalize(cluster.founding),
          Generation: cluster.generation > 0 && cluster.generation,
          Quorum: n && r && w && `${cluster.quorum} (replicas : read quorum : write quorum)`,
          Partitions: `${count(cluster.partitions)}, with ${count(cluster.vnodes)} ring positions per node`,
          "Too few replicas": partitions(under.partitions, under.reason ? `(${under.reason})` : ""),
          Lost: partitions(status.lost, "without a quorum for longer than KAI_REPLACE_AFTER"),
          Recovered: partitions(recoveries.partitions, `after quorum loss (generation ${recoveries.generation})`),
          "Zone risk": partitions(status.single_zone_quorum, "would lose their quorum in an outage of one zone"),
          Loading:
            loading &&
            `${count(loading.loaded_partitions)} of ${plural(loading.partitions, "partition")} on this node; other keys are read from the bucket`,
          Rebalancing: transfer.moving + transfer.planned > 0 && (
            <a href={href("nodes")}>{plural(transfer.moving + transfer.planned, "partition")} left to move</a>
          ),
          "This console": (
            <>
              Runs on <NodeLink id={status.node_id} />, whose page lists its settings, ports and links
            </>
          ),
        }}
      />
    </Card>
  );
}
