import { nodeLabel } from "../../api/names";
import { usePoll } from "../../api/poll";
import { Empty } from "../../components/Empty";
import { Findings } from "../../components/Findings";
import { Loaded } from "../../components/Loaded";
import { Page } from "../../components/Page";
import { href } from "../../lib/route";
import type { PageProps } from "../../shell/props";
import { DrainButton } from "./DrainButton";
import { EventList } from "./EventList";
import { NodeFacts } from "./NodeFacts";
import { NodeSummary } from "./NodeSummary";
import { NodeTraffic } from "./NodeTraffic";
import { ServingNode } from "./ServingNode";

export function NodePage({ id, session, status, health }: PageProps & { id: string }) {
  const nodes = usePoll("nodes", 3);
  const node = nodes.data?.nodes?.find((candidate) => candidate.id === id);
  return (
    <Page
      title={`Node ${nodeLabel(id, node?.name)}`}
      actions={node?.alive && <DrainButton node={node} session={session} />}
    >
      <Loaded from={nodes}>
        {() =>
          node ? (
            <>
              <NodeSummary node={node} />
              <Findings findings={health.data?.findings?.filter((finding) => finding.nodes?.includes(id)) ?? []} />
              <div class="columns">
                <NodeFacts node={node} serving={id === status.node_id} />
                <EventList node={id} />
              </div>
              {node.report && <NodeTraffic id={id} />}
              {id === status.node_id && <ServingNode status={status} />}
            </>
          ) : (
            <Empty title="The cluster does not know this node">
              It may have been replaced. See the <a href={href("nodes")}>current nodes</a>.
            </Empty>
          )
        }
      </Loaded>
    </Page>
  );
}
