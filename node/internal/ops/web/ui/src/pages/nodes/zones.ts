import type { NodeDetail } from "../../api/types";
import { groupBy, naturally, sum } from "../../lib/collections";
import { type NodeState, stateOf } from "../../api/nodes";

export interface Owner {
  id: string;
  name?: string;
  zone: string;
  state: NodeState;
  /** How its arc is drawn. A node that answers is not failing just because the others are down. */
  look: "failing" | "changing" | "up";
  partitions: number[];
}

export interface ZoneRing {
  name: string;
  owners: Owner[];
  replicas: number;
}

const maxRings = 6;

/** Groups the nodes that hold replicas into a ring for each zone. With too many zones, all share one ring. */
export function zoneRings(held: Map<string, number[]>, nodes: NodeDetail[]): ZoneRing[] {
  const known = new Map(nodes.map((node) => [node.id, node]));
  const owners = [...held]
    .map(([id, partitions]): Owner => {
      const node = known.get(id);
      const state: NodeState = node ? stateOf(node) : { label: "Down", tone: "bad" };
      const failing = state.tone === "bad" || !node?.report;
      const look = failing ? "failing" : state.tone === "info" ? "changing" : "up";
      return { id, name: node?.name, partitions, zone: node?.zone ?? "", state, look };
    })
    .sort((a, b) => naturally(a.zone, b.zone) || naturally(a.id, b.id));
  const zones = groupBy(owners, (owner) => owner.zone || "No zone");
  const groups: [string, Owner[]][] = zones.size > maxRings ? [[`All ${zones.size} zones`, owners]] : [...zones];
  return groups.map(([name, owners]) => ({ name, owners, replicas: sum(owners, (owner) => owner.partitions.length) }));
}
