import type { Backups, Snapshot } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Card } from "../../components/Card";
import { Empty } from "../../components/Empty";
import { Meter } from "../../components/Meter";
import { Prose } from "../../components/Prose";
import { type Column, Table } from "../../components/Table";
import { bytes, capitalize, count, dateTime, duration, none, plural, secondsBetween } from "../../lib/format";
import { isOwn, stateOf } from "./snapshots";

/** A column whose values are known only for complete snapshots. */
const total = (title: string, value: (s: Snapshot) => number, format: (n: number, s: Snapshot) => string) =>
  ({
    title,
    kind: "number",
    cell: (s) => (s.state === "complete" ? format(value(s), s) : none),
    sort: value,
  }) satisfies Column<Snapshot>;

export function SnapshotTable({ backups }: { backups: Backups }) {
  return (
    <Card
      title="Snapshots"
      hint={backups.omitted && <Prose text={`\`kai backup list\` shows ${plural(backups.omitted, "older one")}`} />}
    >
      <Table
        label="Snapshots"
        rows={[...(backups.snapshots ?? [])].reverse()}
        rowKey={(s) => s.id}
        pageSize={10}
        empty={<Empty title="The bucket has no snapshot">Wait for the schedule, or take one now.</Empty>}
        detail={(s) => s.error && <Prose text={s.error} />}
        columns={[
          {
            title: "Snapshot",
            sort: (s) => s.id,
            cell: (s) => (
              <>
                <span class="mono">{s.id}</span>{" "}
                {s.cluster && !isOwn(s, backups) && <span class="tag">other cluster</span>}
              </>
            ),
          },
          {
            title: "State",
            cell: (s) => <Badge tone={stateOf(s).tone}>{stateOf(s).label}</Badge>,
            sort: (s) => s.state,
          },
          { title: "Kind", cell: (s) => capitalize(s.kind), sort: (s) => s.kind },
          { title: "Started", cell: (s) => (s.cut ? dateTime(s.cut) : none) },
          {
            title: "Partitions",
            cell: ({ partitions: all, partitions_done: done }) =>
              all > 0 ? <Meter fraction={done / all} text={`${count(done)} of ${count(all)}`} /> : none,
          },
          total("Duration", (s) => (s.cut && s.completed ? secondsBetween(s.cut, s.completed) : 0), duration),
          total(
            "Records",
            (s) => s.records,
            (n, s) => (s.records_exact ? "" : "≤ ") + count(n),
          ),
          total("Size", (s) => s.bytes, bytes),
          total("Uploaded", (s) => s.uploaded, bytes),
        ]}
      />
    </Card>
  );
}
