import { usePoll } from "../../api/poll";
import { Card } from "../../components/Card";
import { Empty } from "../../components/Empty";
import { Loaded } from "../../components/Loaded";
import { Meter } from "../../components/Meter";
import { MissingNodes } from "../../components/MissingNodes";
import { Prose } from "../../components/Prose";
import { Table } from "../../components/Table";
import { ago, bytes, percent, perSecond } from "../../lib/format";
import { href } from "../../lib/route";

const keyColumn = {
  title: "Key",
  kind: "prose",
  cell: ({ key, key_base64 }: { key: string; key_base64: string }) => (
    <a class="mono key-name" href={href("keys", { key_base64 })} onClick={() => scrollTo(0, 0)}>
      {key}
    </a>
  ),
} as const;

export function TopKeyTables({ now }: { now: string }) {
  return (
    <Loaded from={usePoll("keys/top", 10, { limit: "50" })}>
      {({ hottest, largest, missing, note }) => (
        <>
          <MissingNodes missing={missing ?? []} />
          <div class="columns">
            <Card title="Hottest keys" hint="Sampled">
              <Table
                label="Hottest keys"
                rows={hottest ?? []}
                rowKey={(key) => key.key_base64}
                pageSize={10}
                empty={<Empty title="No key is hot">A key appears here once it has been sampled repeatedly.</Empty>}
                columns={[
                  keyColumn,
                  {
                    title: "Reads",
                    kind: "number",
                    cell: (key) => perSecond(key.reads_per_second),
                    sort: (key) => key.reads_per_second,
                  },
                  {
                    title: "Writes",
                    kind: "number",
                    cell: (key) => perSecond(key.writes_per_second),
                    sort: (key) => key.writes_per_second,
                  },
                  {
                    title: "Share",
                    cell: ({ share }) => <Meter fraction={share} text={percent(share)} />,
                    sort: (key) => key.share,
                  },
                ]}
              />
            </Card>
            <Card title="Largest keys" hint="Sampled">
              <Table
                label="Largest keys"
                rows={largest ?? []}
                rowKey={(key) => key.key_base64}
                pageSize={10}
                empty={<Empty title="No value has been sampled">Keys appear here while clients use them.</Empty>}
                columns={[
                  keyColumn,
                  { title: "Value size", kind: "number", cell: (key) => bytes(key.bytes), sort: (key) => key.bytes },
                  { title: "Last used", kind: "number", cell: (key) => ago(key.seen, now) },
                ]}
              />
            </Card>
          </div>
          <p class="muted">
            <Prose text={note} />
          </p>
        </>
      )}
    </Loaded>
  );
}
