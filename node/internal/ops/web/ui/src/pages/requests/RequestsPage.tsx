import { Choice } from "../../components/Choice";
import { Page } from "../../components/Page";
import { shortID } from "../../lib/format";
import { route, setParams } from "../../lib/route";
import { useStore } from "../../lib/store";
import type { PageProps } from "../../shell/props";
import { classes } from "./classes";
import { RequestLists } from "./RequestLists";
import { Users } from "./Users";

const choices = [["", "All"] as const, ...classes.map(({ name, label }) => [name, label] as const)];

export function RequestsPage({ status, health }: PageProps) {
  const { params } = useStore(route);
  const kind = params.get("class") ?? "";
  const node = params.get("node") ?? "";
  const filters = (
    <>
      <Choice label="Class" options={choices} value={kind} onChange={(value) => setParams({ class: value })} />
      <select aria-label="Node" value={node} onChange={(event) => setParams({ node: event.currentTarget.value })}>
        <option value="">All nodes</option>
        {status.nodes
          ?.filter(({ id, alive }) => alive || id === node)
          .map(({ id, name, peer_addr }) => (
            <option key={id} value={id}>
              {shortID(id)} ({name ? `${name}, ${peer_addr}` : peer_addr})
            </option>
          ))}
      </select>
    </>
  );
  return (
    <Page title="Requests" actions={filters}>
      <Users users={health.data?.users ?? []} />
      <RequestLists key={`${kind}/${node}`} kind={kind} node={node} />
    </Page>
  );
}
