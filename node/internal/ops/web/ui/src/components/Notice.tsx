import type { ComponentChildren } from "preact";
import { Icon } from "./Icon";
import { type Tone, useTone } from "./tone";

/** A message in the flow of a page. Screen readers announce errors at once. */
export function Notice({ tone, children }: { tone: Tone; children: ComponentChildren }) {
  const shown = useTone(tone);
  return (
    <div class={`notice ${shown}`} role={tone === "bad" ? "alert" : "status"}>
      <Icon name={shown} />
      <div>{children}</div>
    </div>
  );
}
