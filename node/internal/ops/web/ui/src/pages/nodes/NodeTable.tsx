import type { NodeDetail } from "../../api/types";
import { Card } from "../../components/Card";
import { Empty } from "../../components/Empty";
import { Filter, matches } from "../../components/Filter";
import { Meter } from "../../components/Meter";
import { NodeLink } from "../../components/NodeLink";
import { type Column, Table } from "../../components/Table";
import { naturally, sum, unique } from "../../lib/collections";
import { bytes, count, duration, none, percent, perSecond, plural } from "../../lib/format";
import { route, setParams } from "../../lib/route";
import { useStore } from "../../lib/store";
import { NodeBadge } from "./NodeBadge";
import { diskUse, memoryUse, stateOf } from "../../api/nodes";

/** Nodes in trouble come first, so that they are on the first page of a large cluster. */
const rank = (node: NodeDetail) => ({ bad: 0, warn: 1, info: 2, good: 3, neutral: 4 })[stateOf(node).tone];

function reported(title: string, value: (node: NodeDetail) => number | undefined, format: (n: number) => string) {
  const cell = (node: NodeDetail) => {
    const n = value(node);
    return n === undefined ? none : format(n);
  };
  return { title, kind: "number", cell, sort: (node) => value(node) ?? -1 } satisfies Column<NodeDetail>;
}

function usage(title: string, fraction: (node: NodeDetail) => number, text: (node: NodeDetail) => string) {
  const cell = (node: NodeDetail) =>
    fraction(node) < 0 ? none : <Meter limit fraction={fraction(node)} text={text(node)} />;
  return { title, cell, sort: fraction } satisfies Column<NodeDetail>;
}

export function NodeTable({ nodes, serving }: { nodes: NodeDetail[]; serving: string }) {
  const filter = useStore(route).params.get("filter") ?? "";
  const rows = nodes
    .filter((node) =>
      matches(filter, node.id, node.name ?? "", node.peer_addr, node.zone, node.version, stateOf(node).label),
    )
    .sort((a, b) => rank(a) - rank(b) || naturally(a.zone, b.zone) || naturally(a.peer_addr, b.peer_addr));
  const zones = unique(nodes.map((node) => node.zone).filter(Boolean)).length;
  const stored = sum(nodes, (node) => node.report?.data_bytes ?? 0);
  return (
    <Card
      title="Nodes"
      hint={`${plural(nodes.length, "node")}${zones ? ` in ${plural(zones, "zone")}` : ""}, ${bytes(stored)} on disk`}
      actions={<Filter label="Filter nodes" value={filter} onChange={(text) => setParams({ filter: text })} />}
    >
      <Table
        label="Nodes"
        rows={rows}
        rowKey={(node) => node.id}
        pageSize={12}
        empty={<Empty title="No node matches">Filter by ID, name, address, zone, version or state.</Empty>}
        columns={[
          {
            title: "Node",
            sort: (node) => `${node.name ?? ""} ${node.id}`,
            cell: (node) => (
              <>
                <NodeLink id={node.id} /> {node.id === serving && <span class="tag">this console</span>}
              </>
            ),
          },
          { title: "State", cell: (node) => <NodeBadge node={node} />, sort: (node) => stateOf(node).label },
          { title: "Zone", cell: (node) => node.zone || none, sort: (node) => node.zone },
          reported("Partitions", (node) => node.partitions, count),
          reported("Requests", (node) => node.report?.requests_per_second, perSecond),
          reported("Records", (node) => node.report?.records, count),
          reported("Data", (node) => node.report?.record_bytes, bytes),
          usage("Disk", diskUse, (node) => percent(diskUse(node))),
          usage("Memory", memoryUse, (node) => bytes(node.report?.memory_bytes ?? 0)),
          reported("Uptime", (node) => node.report?.uptime_seconds, duration),
          { title: "Version", cell: (node) => node.version || none, sort: (node) => node.version },
        ]}
      />
    </Card>
  );
}
