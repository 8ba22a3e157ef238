import type { Link } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Card } from "../../components/Card";
import { Empty } from "../../components/Empty";
import { NodeLink } from "../../components/NodeLink";
import { Table } from "../../components/Table";

export function Links({ links }: { links: Link[] }) {
  return (
    <Card title="Peer links">
      <Table
        label="Peer links"
        rows={[...links].sort((a, b) => Number(a.up) - Number(b.up))}
        rowKey={(link) => link.node}
        pageSize={7}
        empty={<Empty title="No other nodes" />}
        columns={[
          { title: "Node", cell: (link) => <NodeLink id={link.node} />, sort: (link) => link.node },
          { title: "Peer address", cell: (link) => link.addr, sort: (link) => link.addr },
          { title: "State", cell: ({ up }) => <Badge tone={up ? "good" : "bad"}>{up ? "Up" : "Down"}</Badge> },
          { title: "Detail", kind: "prose", cell: (link) => link.detail },
        ]}
      />
    </Card>
  );
}
