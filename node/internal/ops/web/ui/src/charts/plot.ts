import uPlot from "uplot";
import { clock } from "../lib/format";

/** How the lines of a chart are drawn, in order. The dashes tell them apart without color. */
export const lineStyles = [
  { color: "--series-1", dash: [] },
  { color: "--series-2", dash: [6, 3] },
  { color: "--series-3", dash: [2, 3] },
];

export const plotHeight = 160;
const shortestSpan = 120; // seconds

interface Options {
  lines: number;
  format: (value: number) => string;
  /** Receives the index of the point under the cursor, or null. */
  onCursor: (index: number | null) => void;
}

/** Creates an empty plot in the current theme. All plots on a page share their cursor. */
export function createPlot(parent: HTMLElement, { lines, format, onCursor }: Options): uPlot {
  const style = getComputedStyle(parent);
  const color = (name: string) => style.getPropertyValue(name);
  const axis: uPlot.Axis = {
    stroke: color("--muted"),
    font: `11px ${style.fontFamily}`,
    grid: { stroke: color("--line"), width: 1 },
    ticks: { show: false },
  };
  const options: uPlot.Options = {
    width: parent.clientWidth,
    height: plotHeight,
    padding: [8, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, sync: { key: "page" } },
    scales: {
      x: { range: timeRange },
      y: { range: (_, __, top) => (top > 0 ? uPlot.rangeNum(0, top, 0.1, true) : [0, 1]) },
    },
    axes: [
      {
        ...axis,
        size: 26,
        space: 70,
        grid: { show: false },
        values: (_, ticks, __, ___, step) => ticks.map((tick) => clock(tick * 1000).slice(0, step < 60 ? 8 : 5)),
      },
      { ...axis, size: 60, space: 28, values: (_, ticks) => ticks.map(format) },
    ],
    series: [
      {},
      ...lineStyles.slice(0, lines).map((line, i): uPlot.Series => ({
        stroke: color(line.color),
        fill: i === 0 ? `${color(line.color)}18` : undefined,
        dash: line.dash.map((length) => length * devicePixelRatio),
        width: 1.75,
        points: { show: false, size: 5, fill: color(line.color), filter: isolatedPoints },
      })),
    ],
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx ?? null)] },
  };
  return new uPlot(options, [[], ...Array.from({ length: lines }, () => [])], parent);
}

/** Fits the time axis to the data. uPlot's own range would be years long for a single point. */
function timeRange({ data: [times] }: uPlot): uPlot.Range.MinMax {
  const last = times[times.length - 1] ?? 0;
  return [Math.min(times[0] ?? 0, last - shortestSpan), last];
}

/** Selects the points between two gaps, which no line would show. */
function isolatedPoints(plot: uPlot, series: number): number[] {
  const values = Array.from(plot.data[series] ?? []);
  return values.flatMap((value, i) => (value != null && values[i - 1] == null && values[i + 1] == null ? i : []));
}
