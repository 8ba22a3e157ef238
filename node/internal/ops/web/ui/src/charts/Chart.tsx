import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type uPlot from "uplot";
import { Card } from "../components/Card";
import { max } from "../lib/collections";
import { clock, none } from "../lib/format";
import { useStore } from "../lib/store";
import { theme } from "../lib/theme";
import { createPlot, lineStyles, plotHeight } from "./plot";

interface Line {
  label: string;
  values: (number | null)[];
}

interface Props {
  title: string;
  hint: string;
  /** Unix seconds. */
  times: number[];
  lines: Line[];
  /** Formats a value with its unit. It must be the same function in every render. */
  format: (value: number) => string;
}

/** A time series chart. Its legend shows the values under the cursor, or else the latest ones. */
export function Chart({ title, hint, times, lines, format }: Props) {
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(undefined);
  const [cursor, setCursor] = useState<number | null>(null);
  const currentTheme = useStore(theme);

  useLayoutEffect(() => {
    const parent = box.current;
    if (!parent) return undefined;
    const created = createPlot(parent, { lines: lines.length, format, onCursor: setCursor });
    const observer = new ResizeObserver(() => created.setSize({ width: parent.clientWidth, height: plotHeight }));
    observer.observe(parent);
    plot.current = created;
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [currentTheme, lines.length, format]);

  useLayoutEffect(
    () => plot.current?.setData([times, ...lines.map(({ values }) => values)]),
    [currentTheme, times, lines, format],
  );

  const index = cursor ?? times.length - 1;
  const time = times[index];
  const text = (value?: number | null) => (value == null ? none : format(value));
  const describe = ({ label, values }: Line) =>
    values.some((value) => value !== null)
      ? `${label}: latest ${text(values.findLast((v) => v !== null))}, peak ${format(max(values, (v) => v ?? 0))}`
      : `${label}: no data`;

  return (
    <Card title={title} hint={hint}>
      <div ref={box} class="plot" role="img" aria-label={`${title} chart. ${lines.map(describe).join(". ")}.`} />
      <ul class="legend">
        {lines.map(({ label, values }, i) => (
          <li key={label}>
            <svg class="stroke" viewBox="0 0 18 4" aria-hidden="true">
              <path
                d="M0 2h18"
                class={`series-${i + 1}`}
                stroke-dasharray={lineStyles[i]?.dash.join(" ") || undefined}
              />
            </svg>
            {label} <b>{text(values[index])}</b>
          </li>
        ))}
        {time !== undefined && <li class="when">{clock(time * 1000)}</li>}
      </ul>
    </Card>
  );
}
