import type { ComponentChildren } from "preact";
import type { RequestBatch } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Icon } from "../../components/Icon";
import { Meter } from "../../components/Meter";
import { NodeLink } from "../../components/NodeLink";
import { Table } from "../../components/Table";
import { max, unique } from "../../lib/collections";
import { clock, count, dateTime, latency, plural } from "../../lib/format";
import { classes } from "./classes";
import { RequestDetail } from "./RequestDetail";

interface Props {
  label: string;
  batches: RequestBatch[];
  open?: RequestBatch;
  onToggle: (batch: RequestBatch) => void;
  empty: ComponentChildren;
}

const distinct = (batch: RequestBatch, field: "command" | "outcome") =>
  unique(batch.requests?.map((request) => request[field]) ?? []).join(", ");

function details({ requests, size }: RequestBatch) {
  const examples = requests ?? [];
  return (
    <div class="stack">
      {size > examples.length && (
        <p class="muted">
          Showing {examples.length} of {plural(size, "request")}, which were answered together.
        </p>
      )}
      {examples.map((request, i) => (
        <RequestDetail key={i} request={request} />
      ))}
    </div>
  );
}

export function BatchTable({ label, batches, open, onToggle, empty }: Props) {
  const longest = max(batches, (batch) => batch.took_seconds);
  return (
    <Table
      label={label}
      rows={batches}
      rowKey={(batch) => batch.node + batch.id}
      pageSize={15}
      empty={empty}
      detail={(batch) => batch === open && details(batch)}
      columns={[
        {
          title: "Time",
          sort: (batch) => Date.parse(batch.began),
          cell: (batch) => (
            <button
              type="button"
              class="disclosure"
              title={dateTime(batch.began)}
              aria-expanded={batch === open}
              onClick={() => onToggle(batch)}
            >
              <Icon name={batch === open ? "down" : "right"} />
              {clock(batch.began)}
            </button>
          ),
        },
        { title: "Command", cell: (batch) => distinct(batch, "command"), sort: (batch) => distinct(batch, "command") },
        { title: "Batch size", kind: "number", cell: (batch) => count(batch.size), sort: (batch) => batch.size },
        {
          title: "Duration",
          sort: (batch) => batch.took_seconds,
          cell: (batch) => <Meter fraction={batch.took_seconds / (longest || 1)} text={latency(batch.took_seconds)} />,
        },
        { title: "Outcome", cell: (batch) => distinct(batch, "outcome"), sort: (batch) => distinct(batch, "outcome") },
        { title: "Node", cell: (batch) => <NodeLink id={batch.node} />, sort: (batch) => batch.node },
        {
          title: "Recorded as",
          cell: (batch) =>
            classes
              .filter(({ name }) => batch.classes?.includes(name))
              .map(({ name, label, tone }) => (
                <Badge key={name} tone={tone}>
                  {label}
                </Badge>
              )),
        },
      ]}
    />
  );
}
