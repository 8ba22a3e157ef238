import { useState } from "preact/hooks";
import { usePoll } from "../../api/poll";
import { Card } from "../../components/Card";
import { Empty } from "../../components/Empty";
import { Filter, matches } from "../../components/Filter";
import { Loaded } from "../../components/Loaded";
import { Table } from "../../components/Table";
import { none } from "../../lib/format";

export function Settings() {
  const settings = usePoll("config", 30);
  const [filter, setFilter] = useState("");
  return (
    <Card
      title="Settings"
      hint="Changed ones first; secrets are masked"
      actions={<Filter label="Filter settings" value={filter} onChange={setFilter} />}
    >
      <Loaded from={settings}>
        {(all) => (
          <Table
            label="Settings"
            rows={all
              .filter(({ name, value, meaning }) => matches(filter, name, value, meaning))
              .sort((a, b) => Number(a.source === "default") - Number(b.source === "default"))}
            rowKey={(setting) => setting.name}
            pageSize={15}
            empty={<Empty title="No setting matches" />}
            columns={[
              { title: "Variable", cell: ({ name }) => <code>{name}</code>, sort: ({ name }) => name },
              { title: "Value", kind: "prose", cell: ({ value }) => <span class="mono">{value || none}</span> },
              { title: "Source", cell: ({ source }) => source, sort: ({ source }) => source },
              { title: "Meaning", kind: "prose", cell: ({ meaning }) => meaning },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
