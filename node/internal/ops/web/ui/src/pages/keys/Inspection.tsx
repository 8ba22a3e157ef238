import type { Params } from "../../api/client";
import { usePoll } from "../../api/poll";
import type { KeyReplica, KeyVersion } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Loaded } from "../../components/Loaded";
import { NodeLink } from "../../components/NodeLink";
import { Notice } from "../../components/Notice";
import { Prose } from "../../components/Prose";
import { type Column, Table } from "../../components/Table";
import { bytes, capitalize, dateTime, none } from "../../lib/format";

function comparison({ state, behind, newest }: KeyReplica) {
  if (state === "corrupt") return <Badge tone="bad">Damaged</Badge>;
  if (behind) return <Badge tone="warn">Behind</Badge>;
  return newest ? <Badge tone="good">Newest</Badge> : <Badge tone="neutral">Unknown</Badge>;
}

const version = (title: string, text: (version: KeyVersion) => string | undefined): Column<KeyReplica> => ({
  title,
  cell: (replica) => (replica.version && text(replica.version)) ?? none,
});

const columns = (coordinator: string): Column<KeyReplica>[] => [
  {
    title: "Replica",
    cell: ({ node, role }) => (
      <>
        <NodeLink id={node} /> {node === coordinator && <span class="tag">coordinator</span>}{" "}
        {role !== "member" && <span class="tag">{role}</span>}
      </>
    ),
  },
  { title: "Zone", cell: ({ zone }) => zone || none },
  { title: "Version", cell: comparison },
  { title: "State", cell: ({ state }) => capitalize(state) },
  version("Ballot", ({ ballot }) => ballot),
  version("CAS", ({ cas }) => cas),
  version("Size", (v) => bytes(v.bytes)),
  version("Flags", ({ flags }) => String(flags)),
  version("Written", ({ written }) => written && dateTime(written)),
  version("Expires", ({ expires }) => expires && dateTime(expires)),
];

export function Inspection({ params }: { params: Params }) {
  return (
    <Loaded from={usePoll("keys/inspect", 30, params)}>
      {({ key, partition, epoch, moving, agreement, summary, coordinator, replicas }) => (
        <>
          <div>
            <h3 class="mono key-name">{key}</h3>
            <p class="muted">
              Partition {partition}, epoch {epoch}
              {moving && ", moving to other nodes"}
            </p>
          </div>
          <Notice tone={agreement === "agreed" ? "good" : "warn"}>
            <Prose text={summary} />
          </Notice>
          <Table
            label="Replicas"
            rows={replicas ?? []}
            rowKey={(replica) => replica.node}
            empty={null}
            columns={columns(coordinator)}
          />
          {replicas?.map(
            ({ node, detail }) =>
              detail && (
                <p key={node} class="muted">
                  <NodeLink id={node} />: <Prose text={detail} />
                </p>
              ),
          )}
        </>
      )}
    </Loaded>
  );
}
