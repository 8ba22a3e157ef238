import type { Backups, Snapshot } from "../../api/types";
import type { Tone } from "../../components/tone";

const states: Record<string, { label: string; tone: Tone }> = {
  complete: { label: "Complete", tone: "good" },
  in_progress: { label: "In progress", tone: "info" },
  expired: { label: "Never completed", tone: "warn" },
  unreadable: { label: "Unreadable", tone: "bad" },
};

export const stateOf = ({ state }: Snapshot) => states[state] ?? { label: state, tone: "neutral" };

/** Returns the times of this cluster's complete snapshots, oldest first. The bucket may hold other clusters' too. */
export const restorePoints = ({ snapshots, cluster }: Backups) =>
  (snapshots ?? []).flatMap((s) => (s.state === "complete" && s.cluster === cluster && s.cut ? s.cut : []));
