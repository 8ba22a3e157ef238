import type { ComponentChildren } from "preact";
import { Icon } from "./Icon";

export interface Figure {
  label: string;
  value: ComponentChildren;
  note?: ComponentChildren;
  trouble?: "warn" | "bad" | false;
}

/** A row of summary figures. */
export function Figures({ figures }: { figures: Figure[] }) {
  return (
    <dl class="figures">
      {figures.map(({ label, value, note, trouble }) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd class={`value ${trouble || ""}`}>
            {value}
            {trouble && <Icon name={trouble} />}
          </dd>
          {note && <dd class="muted">{note}</dd>}
        </div>
      ))}
    </dl>
  );
}
