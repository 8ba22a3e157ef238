import { useMemo, useState } from "preact/hooks";
import { countStates, partitionsByNode, partitionStates } from "../../api/ownership";
import type { NodeDetail, Ownership } from "../../api/types";
import { Empty } from "../../components/Empty";
import { count, plural, shorten, shortID } from "../../lib/format";
import { marks } from "./geometry";
import { ZoneArcs } from "./ZoneArcs";
import { type Owner, zoneRings } from "./zones";

// Radii. The outermost ring shows partitions in key order, and the zones' rings fill the space inside it.
const partitionRing = [158, 168] as const;
const heldRing = [149, 156] as const;
const zonesOuter = 146;
const zonesInner = 62;

function statePaths({ states, partitions }: Ownership) {
  return partitionStates.map(({ name, code }) => {
    const matching = Array.from(states).flatMap((state, partition) => (state === code ? partition : []));
    return <path key={name} class={`state-${name}`} d={marks(...partitionRing, matching, partitions)} />;
  });
}

export function OwnershipMap({ ownership, nodes }: { ownership: Ownership; nodes: NodeDetail[] }) {
  const [selectedID, select] = useState<string>();
  const rings = useMemo(() => zoneRings(partitionsByNode(ownership), nodes), [ownership, nodes]);
  const paths = useMemo(() => statePaths(ownership), [ownership]);
  const counts = useMemo(() => countStates(ownership), [ownership]);
  if (rings.length === 0)
    return <Empty title="No partitions yet">They are assigned when the cluster bootstraps.</Empty>;

  const owners = rings.flatMap((ring) => ring.owners);
  const selected = owners.find((owner) => owner.id === selectedID);
  const width = Math.min(40, (zonesOuter - zonesInner) / rings.length);
  const [headline, ...lines] = selected
    ? [
        shortID(selected.id),
        selected.name && shorten(selected.name, 18),
        selected.state.label,
        plural(selected.partitions.length, "partition"),
      ].filter(Boolean)
    : [count(ownership.partitions), "partitions", `on ${plural(owners.length, "node")}`];
  const summary = `${plural(ownership.partitions, "partition")} on ${plural(owners.length, "node")}`;
  const inState = (look: Owner["look"]) => owners.filter((owner) => owner.look === look).length;
  const exceptions = [
    { style: "arc-bad", label: "Down or failing", amount: inState("failing") },
    { style: "arc-info", label: "Draining or joining", amount: inState("changing") },
  ].filter(({ amount }) => amount > 0);

  return (
    <div class="ownership">
      <svg
        viewBox="-170 -170 340 340"
        role="img"
        aria-label={`${summary}. The legend and the table of nodes have the figures.`}
      >
        <pattern id="hatch" width="6" height="6" patternUnits="userSpaceOnUse" patternTransform="rotate(45)">
          <rect width="6" height="6" />
          <path d="M1 0v6" />
        </pattern>
        {paths}
        {selected && <path class="held" d={marks(...heldRing, selected.partitions, ownership.partitions)} />}
        {rings.map((ring, i) => (
          <ZoneArcs
            key={ring.name}
            ring={ring}
            index={i}
            outer={zonesOuter - i * width}
            inner={zonesOuter - (i + 1) * width + 2}
            selected={selectedID}
            onSelect={select}
          />
        ))}
        <text class="headline" y="-12">
          {headline}
        </text>
        {lines.map((line, i) => (
          <text key={i} y={8 + 15 * i}>
            {line}
          </text>
        ))}
      </svg>
      <div class="key">
        <h3>{rings.length > 1 ? "Zones, from the outside in" : "Nodes, on the inner ring"}</h3>
        <ul>
          {rings.map((ring, i) => (
            <li key={ring.name}>
              <i class={`swatch zone-${i + 1}`} />
              {ring.name} <b>{plural(ring.owners.length, "node")}</b>
            </li>
          ))}
          {exceptions.map(({ style, label, amount }) => (
            <li key={label}>
              <i class={`swatch ${style}`} />
              {label} <b>{plural(amount, "node")}</b>
            </li>
          ))}
        </ul>
        <h3>Partitions, on the rim</h3>
        <ul>
          {partitionStates.map(({ name, label }) => (
            <li key={name}>
              <i class={`swatch state-${name}`} />
              {label} <b>{count(counts[name])}</b>
            </li>
          ))}
        </ul>
        <p class="muted">Point at a node to mark its partitions.</p>
      </div>
    </div>
  );
}
