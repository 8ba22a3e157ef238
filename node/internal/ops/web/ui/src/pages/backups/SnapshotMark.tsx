import type { Snapshot } from "../../api/types";
import { Icon } from "../../components/Icon";
import { useTone } from "../../components/tone";
import { dateTime } from "../../lib/format";
import { stateOf } from "./snapshots";

/** A snapshot on the timeline. */
export function SnapshotMark({ snapshot, left }: { snapshot: Snapshot & { cut: string }; left: string }) {
  const state = stateOf(snapshot);
  const tone = useTone(state.tone);
  return (
    <span class={`mark ${tone}`} style={{ left }} title={`${state.label}, ${dateTime(snapshot.cut)}`}>
      <Icon name={state.tone} />
    </span>
  );
}
