// The ownership picture is drawn around (0, 0). Angles are fractions of a turn, clockwise from the top.

export function point(radius: number, turn: number): [x: string, y: string] {
  const angle = 2 * Math.PI * turn;
  return [(radius * Math.sin(angle)).toFixed(2), (-radius * Math.cos(angle)).toFixed(2)];
}

/** Returns the path of a ring's sector. It has two arcs on each side, because one arc cannot be a full circle. */
export function sector(inner: number, outer: number, from: number, to: number): string {
  const middle = (from + to) / 2;
  const arc = (radius: number, sweep: number, turn: number) =>
    `A${radius} ${radius} 0 0 ${sweep} ${point(radius, turn).join(" ")}`;
  return (
    `M${point(outer, from).join(" ")}${arc(outer, 1, middle)}${arc(outer, 1, to)}` +
    `L${point(inner, to).join(" ")}${arc(inner, 0, middle)}${arc(inner, 0, from)}Z`
  );
}

const maxSlices = 512;

/** Returns one path that marks partitions on a ring. Neighbors share a slice when there are too many to see. */
export function marks(inner: number, outer: number, partitions: number[], total: number): string {
  const slices = Math.min(total, maxSlices);
  const marked = new Set(partitions.map((partition) => Math.floor((partition * slices) / total)));
  let path = "";
  for (let from = 0; from < slices; from++) {
    if (!marked.has(from) || marked.has(from - 1)) continue;
    let to = from + 1;
    while (marked.has(to)) to++;
    path += sector(inner, outer, from / slices, to / slices);
  }
  return path;
}
