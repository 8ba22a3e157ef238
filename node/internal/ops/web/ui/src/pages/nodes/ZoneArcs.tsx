import { useContext } from "preact/hooks";
import { NodeNames } from "../../api/names";
import { shorten, shortID } from "../../lib/format";
import { href } from "../../lib/route";
import { point, sector } from "./geometry";
import type { ZoneRing } from "./zones";

interface Props {
  ring: ZoneRing;
  index: number;
  inner: number;
  outer: number;
  selected?: string;
  onSelect: (id?: string) => void;
}

/** One zone's ring. Each node is an arc whose length is its share of the zone's replicas. */
export function ZoneArcs({ ring, index, inner, outer, selected, onSelect }: Props) {
  const names = useContext(NodeNames);
  const radius = (inner + outer) / 2;
  let end = 0;
  return (
    <g class={`zone-${index + 1}`}>
      {ring.owners.map(({ id, partitions, look }) => {
        const from = end;
        end += partitions.length / ring.replicas;
        const middle = (from + end) / 2;
        const length = 2 * Math.PI * radius * (end - from);
        const label = shorten(names.get(id) ?? shortID(id), 10);
        const upright = 360 * middle + (middle > 0.25 && middle < 0.75 ? 180 : 0);
        return (
          <g
            key={id}
            class={`arc ${look} ${id === selected ? "selected" : ""}`}
            onPointerEnter={() => onSelect(id)}
            onPointerLeave={() => onSelect()}
            onClick={() => location.assign(href(`nodes/${id}`))}
          >
            <path d={sector(inner, outer, from, end)} stroke-width={ring.owners.length > 24 ? 0.6 : 2} />
            {length > 64 && outer - inner > 13 && (
              <text transform={`translate(${point(radius, middle).join(" ")}) rotate(${upright})`}>{label}</text>
            )}
          </g>
        );
      })}
    </g>
  );
}
