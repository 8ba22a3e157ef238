import type { RefusalCount } from "../../api/types";
import { Card } from "../../components/Card";
import { Prose } from "../../components/Prose";
import { Table } from "../../components/Table";
import { count } from "../../lib/format";

export function Refusals({ refusals }: { refusals: RefusalCount[] }) {
  if (refusals.length === 0) return null;
  return (
    <Card title="Refusals by cause" hint="On this console's node, since it started">
      <Table
        label="Refusals by cause"
        rows={refusals}
        rowKey={(refusal) => refusal.cause}
        empty={null}
        columns={[
          { title: "Cause", cell: (refusal) => refusal.cause },
          { title: "Count", kind: "number", cell: (refusal) => count(refusal.count), sort: (refusal) => refusal.count },
          { title: "Fix", kind: "prose", cell: (refusal) => <Prose text={refusal.fix} /> },
        ]}
      />
    </Card>
  );
}
