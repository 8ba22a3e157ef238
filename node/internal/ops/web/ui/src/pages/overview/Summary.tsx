import { useContext } from "preact/hooks";
import { countStates } from "../../api/ownership";
import { type Polled, usePoll } from "../../api/poll";
import type { History, Nodes, Ownership, Status } from "../../api/types";
import { type Figure, Figures } from "../../components/Figures";
import { Stale } from "../../components/tone";
import { sum } from "../../lib/collections";
import { ago, bytes, compact, count, latency, none, percent, perSecond, roughlyAgo } from "../../lib/format";

function nodes(list?: Nodes): Figure {
  const label = "Nodes up";
  const all = list?.nodes?.filter((node) => node.state !== "left");
  if (!all) return { label, value: none };
  const down = all.filter(({ alive, report }) => !alive && !report).length;
  const silent = all.filter(({ alive, silent }) => alive && silent).length;
  const slow = all.filter((node) => node.slow).length;
  const unready = all.filter(({ report }) => report?.ready === false).length;
  const notes = Object.entries({ down, "not responding": silent, slow, "not ready": unready })
    .filter(([, n]) => n > 0)
    .map(([state, n]) => `${n} ${state}`);
  return {
    label,
    value: `${all.length - down - silent} of ${all.length}`,
    note: notes.join(", ") || "None down",
    trouble: notes.length > 0 && (down + silent > 0 ? "bad" : "warn"),
  };
}

function partitions(ownership?: Ownership): Figure[] {
  const states = ownership?.partitions ? countStates(ownership) : undefined;
  const note = ownership && `of ${count(ownership.partitions)} partitions`;
  const figure = (label: string, n: number | undefined, trouble: "warn" | "bad"): Figure =>
    n === undefined ? { label, value: none } : { label, value: count(n), note, trouble: n > 0 && trouble };
  return [
    figure("Under-replicated", states && states.under + states.unavailable, "warn"),
    figure("Unavailable", states?.unavailable, "bad"),
  ];
}

/** Partitions are equally large, so the nodes that report stand for all, however many replicas there are. */
function records(status: Status, list?: Nodes): Figure {
  const label = "Records";
  const reporting = list?.nodes?.filter(({ report }) => report?.records !== undefined) ?? [];
  const copies = sum(reporting, (node) => node.partitions) / status.cluster.partitions;
  if (!(copies > 0)) return { label, value: none };
  return {
    label,
    value: compact(Math.round(sum(reporting, ({ report }) => report?.records ?? 0) / copies)),
    note: `About ${bytes(Math.round(sum(reporting, ({ report }) => report?.record_bytes ?? 0) / copies))}`,
  };
}

function traffic(history?: History): Figure[] {
  const [reads, writes, p50, p99] = [history?.reads, history?.writes, history?.p50_ms, history?.p99_ms].map(
    (values) => values?.at(-1) ?? undefined,
  );
  const rate = reads === undefined ? undefined : reads + (writes ?? 0);
  return [
    {
      label: "Requests",
      value: rate === undefined ? none : perSecond(rate),
      note: rate ? `${percent((reads ?? 0) / rate)} reads` : undefined,
    },
    {
      label: "p99 latency",
      value: p99 === undefined ? none : latency(p99 / 1000),
      note: p50 !== undefined && `median ${latency(p50 / 1000)}`,
    },
  ];
}

function backup({ backup, now, ready }: Status): Figure {
  const label = "Newest snapshot";
  // A node that is still starting reports no backup, even if it has a bucket.
  if (!backup) return ready ? { label, value: "None", note: "Backups are off" } : { label, value: none };
  const newest = backup.newest ?? backup.inherited?.cut;
  return {
    label,
    value: newest ? roughlyAgo(newest, now) : "None yet",
    note: backup.last_error
      ? "Backups are failing"
      : backup.recovery_point && `Recovery point ${ago(backup.recovery_point, now)}`,
    trouble: Boolean(backup.last_error) && "warn",
  };
}

export function Summary({ status, history }: { status: Status; history: Polled<History> }) {
  const list = usePoll("nodes", 3);
  const ownership = usePoll("ring/ownership", 3);
  // A figure that failed to refresh is left blank, unless the whole page is marked as stale.
  const pageIsStale = useContext(Stale);
  const known = <T,>({ data, error }: Polled<T>) => (error && !pageIsStale ? undefined : data);
  return (
    <Figures
      figures={[
        nodes(known(list)),
        ...partitions(known(ownership)),
        records(status, known(list)),
        ...traffic(known(history)),
        backup(status),
      ]}
    />
  );
}
