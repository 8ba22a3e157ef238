import type { PortSecurity, Security } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Card } from "../../components/Card";
import { Prose } from "../../components/Prose";
import { Table } from "../../components/Table";
import { capitalize, dateTime, none } from "../../lib/format";

function protection(port: PortSecurity) {
  if (port.protected) return <Badge tone="good">Credential required</Badge>;
  return port.exposed ? <Badge tone="warn">Unprotected</Badge> : <Badge tone="neutral">Loopback only</Badge>;
}

export function Ports({ security }: { security: Security }) {
  return (
    <Card title="Ports">
      <Table
        label="Ports"
        rows={security.ports ?? []}
        rowKey={(port) => port.name}
        empty={null}
        columns={[
          { title: "Port", cell: (port) => capitalize(port.name) },
          { title: "Address", cell: (port) => port.listen },
          { title: "Access", cell: protection },
          { title: "Encrypted", cell: (port) => (port.encrypted ? "Yes" : "No") },
          { title: "Fix", kind: "prose", cell: (port) => (port.fix ? <Prose text={port.fix} /> : none) },
        ]}
      />
      <Table
        label="Reloaded files"
        rows={security.files ?? []}
        rowKey={(file) => file.setting}
        empty={null}
        columns={[
          { title: "File", cell: (file) => <code>{file.setting}</code> },
          {
            title: "State",
            cell: ({ error }) => <Badge tone={error ? "warn" : "good"}>{error ? "Not reloaded" : "Loaded"}</Badge>,
          },
          { title: "Expires", cell: (file) => (file.expires ? dateTime(file.expires) : none) },
          { title: "Error", kind: "prose", cell: (file) => file.error ?? none },
        ]}
      />
    </Card>
  );
}
