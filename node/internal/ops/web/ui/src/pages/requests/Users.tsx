import type { UserUsage } from "../../api/types";
import { Card } from "../../components/Card";
import { Meter } from "../../components/Meter";
import { type Column, Table } from "../../components/Table";
import { sum } from "../../lib/collections";
import { bytes, count, none, perSecond, plural } from "../../lib/format";

function total(title: string, value: (user: UserUsage) => number, format: (n: number) => string) {
  return { title, kind: "number", cell: (user) => format(value(user)), sort: value } satisfies Column<UserUsage>;
}

function stored({ stored_bytes: used, limits: { stored_bytes: limit } }: UserUsage) {
  if (used === undefined || !limit) return none;
  return <Meter limit fraction={used / limit} text={`${bytes(used)} of ${bytes(limit)}`} />;
}

function nodeLimits({ limits: { connections, requests_per_second: rate } }: UserUsage) {
  return [connections && plural(connections, "connection"), rate && perSecond(rate)].filter(Boolean).join(", ") || none;
}

export function Users({ users }: { users: UserUsage[] }) {
  if (users.length === 0) return null;
  return (
    <Card title="Users" hint="On all nodes, since each started">
      <Table
        label="Users"
        rows={users}
        rowKey={(user) => user.name}
        pageSize={8}
        empty={null}
        columns={[
          { title: "User", cell: (user) => user.name, sort: (user) => user.name },
          total("Connections", (user) => user.connections, count),
          total("Requests", (user) => user.requests, count),
          total("Received", (user) => user.received_bytes, bytes),
          total("Sent", (user) => user.sent_bytes, bytes),
          { title: "Stored", cell: stored, sort: (user) => user.stored_bytes ?? -1 },
          { title: "Limits per node", cell: nodeLimits },
          {
            title: "Refusals",
            kind: "prose",
            cell: (user) => user.refusals?.map((r) => `${count(r.count)} ${r.cause}`).join(", ") ?? none,
            sort: (user) => sum(user.refusals ?? [], (r) => r.count),
          },
        ]}
      />
    </Card>
  );
}
