import { usePoll } from "../../api/poll";
import { Card } from "../../components/Card";
import { Loaded } from "../../components/Loaded";
import { Page } from "../../components/Page";
import type { PageProps } from "../../shell/props";
import { EventList } from "./EventList";
import { NodeTable } from "./NodeTable";
import { OwnershipMap } from "./OwnershipMap";
import { Rebalancing } from "./Rebalancing";

export function NodesPage({ status }: PageProps) {
  const nodes = usePoll("nodes", 3);
  const ownership = usePoll("ring/ownership", 3);
  const ring = usePoll("ring", 3);
  return (
    <Page title="Nodes and ring">
      <Loaded from={nodes}>{(data) => <NodeTable nodes={data.nodes ?? []} serving={status.node_id} />}</Loaded>
      <div class="columns">
        <Card title="Ownership" hint="Each arc is a node's share of its ring's replicas">
          <Loaded from={ownership}>
            {(data) => (
              <Loaded from={nodes}>{(all) => <OwnershipMap ownership={data} nodes={all.nodes ?? []} />}</Loaded>
            )}
          </Loaded>
        </Card>
        <div class="stack">
          <Card title="Rebalancing">
            <Loaded from={ring}>{(data) => <Rebalancing ring={data} />}</Loaded>
          </Card>
          <EventList />
        </div>
      </div>
    </Page>
  );
}
