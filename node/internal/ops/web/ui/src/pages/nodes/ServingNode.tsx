import type { Status } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Card } from "../../components/Card";
import { Facts } from "../../components/Facts";
import { bytes, percent } from "../../lib/format";
import { Links } from "./Links";
import { Ports } from "./Ports";
import { Settings } from "./Settings";

/** What only the node that serves the console tells about itself. */
export function ServingNode({ status }: { status: Status }) {
  const { store } = status;
  const lookups = store.cache_hits + store.cache_misses;
  return (
    <>
      <div class="columns">
        <Card title="Store">
          <Facts
            facts={{
              Durability: store.durability,
              "On disk": bytes(store.disk_bytes),
              "Record cache": bytes(store.cache_bytes),
              "Cache hits": lookups > 0 && percent(store.cache_hits / lookups),
              Fault: store.fault ? (
                <>
                  <Badge tone="bad">Not voting</Badge> {store.fault}
                </>
              ) : (
                "None"
              ),
            }}
          />
        </Card>
        <Links links={status.links ?? []} />
      </div>
      {status.security && <Ports security={status.security} />}
      <Settings />
    </>
  );
}
