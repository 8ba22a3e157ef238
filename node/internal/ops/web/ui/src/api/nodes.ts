import type { NodeDetail } from "./types";
import type { Tone } from "../components/tone";

export interface NodeState {
  label: string;
  tone: Tone;
}

/** The lifecycle states other than serving. */
const lifecycle: Record<string, NodeState> = {
  joining: { label: "Joining", tone: "info" },
  resuming: { label: "Resuming", tone: "info" },
  draining: { label: "Draining", tone: "info" },
  stopping: { label: "Stopping", tone: "info" },
  hibernating: { label: "Hibernating", tone: "warn" },
  sealed: { label: "Sealed", tone: "warn" },
};

/** Combines a node's own state with whether it answers. Gossip stands in for a node that reports no state. */
export function stateOf({ state, alive, silent, slow, report }: NodeDetail): NodeState {
  if (state === "left") return { label: "Left", tone: "neutral" };
  if (!alive) return report ? { label: "No gossip", tone: "warn" } : { label: "Down", tone: "bad" };
  if (silent === "unreachable") return { label: "Unreachable", tone: "bad" };
  if (silent === "timeout") return { label: "Not responding", tone: "warn" };
  if (state === "full") return { label: "Disk full", tone: "bad" };
  const current = lifecycle[report?.lifecycle?.state ?? state];
  if (current) return current;
  if (report?.ready === false) return { label: slow ? "Slow, not ready" : "Not ready", tone: "warn" };
  if (slow) return { label: "Slow", tone: "warn" };
  return { label: "Up", tone: "good" };
}

/** Returns the used fraction of a node's disk, or -1 if it is unknown. */
export const diskUse = ({ report }: NodeDetail) =>
  report?.disk_size_bytes ? 1 - report.disk_free_bytes / report.disk_size_bytes : -1;

/** Returns the used fraction of a node's memory budget, or -1 if it is unknown. */
export const memoryUse = ({ report }: NodeDetail) =>
  report?.memory_limit_bytes ? report.memory_bytes / report.memory_limit_bytes : -1;
