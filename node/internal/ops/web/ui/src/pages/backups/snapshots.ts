import type { Backups, Snapshot } from "../../api/types";
import type { Tone } from "../../components/tone";

const states: Record<string, { label: string; tone: Tone }> = {
  complete: { label: "Complete", tone: "good" },
  in_progress: { label: "In progress", tone: "info" },
  expired: { label: "Never completed", tone: "warn" },
  unreadable: { label: "Unreadable", tone: "bad" },
};

export const stateOf = ({ state }: Snapshot) => states[state] ?? { label: state, tone: "neutral" };

/** Reports whether a snapshot is this cluster's, which includes its earlier generations. */
export const isOwn = (s: Snapshot, { cluster }: Backups) => s.cluster === cluster || Boolean(s.inherited);

/** Returns the times of this cluster's complete snapshots, oldest first. The bucket may hold other clusters' too. */
export const restorePoints = (backups: Backups) =>
  (backups.snapshots ?? []).flatMap((s) => (s.state === "complete" && isOwn(s, backups) && s.cut ? s.cut : []));
