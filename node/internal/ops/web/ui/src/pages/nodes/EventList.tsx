import { usePoll } from "../../api/poll";
import type { Event } from "../../api/types";
import { Card } from "../../components/Card";
import { Empty } from "../../components/Empty";
import { Icon } from "../../components/Icon";
import { Loaded } from "../../components/Loaded";
import { NodeLink } from "../../components/NodeLink";
import { Prose } from "../../components/Prose";
import { type Column, Table } from "../../components/Table";
import { severityTone } from "../../components/verdict";
import { clock, dateTime } from "../../lib/format";

const today = (time: string) => new Date(time).toDateString() === new Date().toDateString();

const columns: Column<Event>[] = [
  { title: "Time", cell: ({ at }) => (today(at) ? clock(at) : dateTime(at)) },
  {
    title: "Event",
    kind: "prose",
    cell: ({ severity, text }) => (
      <span class="event">
        <span class={severityTone(severity)} role="img" aria-label={severity}>
          <Icon name={severityTone(severity)} />
        </span>
        <span>
          <Prose text={text} />
        </span>
      </span>
    ),
  },
  { title: "Node", cell: ({ node }) => node && <NodeLink id={node} /> },
];

/** Recent events of the cluster, or those about one node. */
export function EventList({ node }: { node?: string }) {
  const events = usePoll("events", 5, { limit: node ? "500" : "100" });
  return (
    <Card title="Recent events">
      <Loaded from={events}>
        {(data) => (
          <Table
            label="Recent events"
            rows={(data.events ?? []).filter((event) => !node || event.node === node)}
            rowKey={(event) => event.at + event.text}
            pageSize={7}
            columns={node ? columns.slice(0, 2) : columns}
            empty={<Empty title="No events">Nodes keep events in memory until they restart.</Empty>}
          />
        )}
      </Loaded>
    </Card>
  );
}
