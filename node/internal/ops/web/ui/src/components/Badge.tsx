import type { ComponentChildren } from "preact";
import { Icon } from "./Icon";
import { type Tone, useTone } from "./tone";

/** A status, told by its word and the shape of its icon as well as by color. */
export function Badge({ tone, children }: { tone: Tone; children: ComponentChildren }) {
  const shown = useTone(tone);
  return (
    <span class={`badge ${shown}`}>
      <Icon name={shown} />
      {children}
    </span>
  );
}
