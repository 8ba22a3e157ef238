import type { ComponentChildren } from "preact";
import { useContext } from "preact/hooks";
import type { Polled } from "../api/poll";
import { clock } from "../lib/format";
import { Notice } from "./Notice";
import { Prose } from "./Prose";
import { Stale } from "./tone";

/** Shows polled data in each of its states: loading, failed, current, and stale after a failed refresh. */
export function Loaded<T>({ from, children }: { from: Polled<T>; children: (data: T) => ComponentChildren }) {
  const reported = useContext(Stale); // by an enclosing component, which then shows the message
  const { data, error, at } = from;
  if (data === undefined) {
    return error ? (
      <Notice tone={reported ? "neutral" : "bad"}>
        <Prose text={error} />
      </Notice>
    ) : (
      <p class="loading" role="status">
        Loading…
      </p>
    );
  }
  return (
    <Stale.Provider value={reported || error !== undefined}>
      {error && !reported && (
        <Notice tone="warn">
          <Prose text={error} /> This data is from {clock(at)}.
        </Notice>
      )}
      {children(data)}
    </Stale.Provider>
  );
}
