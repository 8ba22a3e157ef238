import type { Ownership } from "./types";

/** The states of a partition, from best to worst, with their characters in `Ownership.states`. */
export const partitionStates = [
  { name: "healthy", code: ".", label: "Healthy" },
  { name: "moving", code: "m", label: "Moving" },
  { name: "under", code: "u", label: "Under-replicated" },
  { name: "unavailable", code: "x", label: "Unavailable" },
] as const;

type StateName = (typeof partitionStates)[number]["name"];

export function countStates({ states }: Ownership): Record<StateName, number> {
  const counts = { healthy: 0, moving: 0, under: 0, unavailable: 0 };
  for (const { name, code } of partitionStates) counts[name] = states.split(code).length - 1;
  return counts;
}

/** Returns the partitions of each node that holds any. */
export function partitionsByNode({ nodes, owners, replicas }: Ownership): Map<string, number[]> {
  const bytes = atob(owners ?? "");
  const held = new Map<string, number[]>();
  for (let i = 0; 2 * i < bytes.length; i++) {
    const id = nodes?.[bytes.charCodeAt(2 * i) | (bytes.charCodeAt(2 * i + 1) << 8)];
    if (id === undefined) continue; // no replica
    const partitions = held.get(id) ?? [];
    partitions.push(Math.floor(i / replicas));
    held.set(id, partitions);
  }
  return held;
}
