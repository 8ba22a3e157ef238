import { useState } from "preact/hooks";
import { usePoll } from "../../api/poll";
import type { ClusterRequests, RequestBatch } from "../../api/types";
import { Card } from "../../components/Card";
import { Empty } from "../../components/Empty";
import { Loaded } from "../../components/Loaded";
import { MissingNodes } from "../../components/MissingNodes";
import { Notice } from "../../components/Notice";
import { Prose } from "../../components/Prose";
import { plural } from "../../lib/format";
import { BatchTable } from "./BatchTable";
import { classes } from "./classes";

export function RequestLists({ kind, node }: { kind: string; node: string }) {
  const live = usePoll("requests/cluster", 3, { limit: "60", ...(kind && { class: kind }), ...(node && { node }) });
  // While a batch is open the lists stand still, so that it does not scroll away.
  const [open, setOpen] = useState<{ batch: RequestBatch; lists: ClusterRequests }>();
  const meaning =
    classes.find(({ name }) => name === kind)?.meaning ?? "were slow, failed, diverged, hinted or sampled";

  return (
    <Loaded from={live}>
      {(latest) => {
        const lists = open?.lists ?? latest;
        const shared = {
          open: open?.batch,
          onToggle: (batch: RequestBatch) => setOpen(batch === open?.batch ? undefined : { batch, lists }),
        };
        const paused = open && <span class="tag">Paused while a request is open</span>;
        return (
          <>
            <MissingNodes missing={lists.missing?.map(({ node, error }) => ({ node, reason: error })) ?? []} />
            {lists.truncated && <Notice tone="info">Some nodes recorded more. Choose one node to see the rest.</Notice>}
            <Card
              title="Client requests"
              hint={`From ${plural(lists.answered, "node")}, one row for each batch`}
              actions={paused}
            >
              <BatchTable
                label="Client requests"
                batches={lists.batches ?? []}
                {...shared}
                empty={
                  <Empty title="No such request has been recorded">
                    <Prose text={`Requests appear here if they ${meaning}`} />
                  </Empty>
                }
              />
            </Card>
            <Card title="Internal requests" hint="Sent by Kai itself for placement, flushes, restores and listings">
              <BatchTable
                label="Internal requests"
                batches={lists.internal ?? []}
                {...shared}
                empty={<p class="muted">No such request has been recorded.</p>}
              />
            </Card>
          </>
        );
      }}
    </Loaded>
  );
}
