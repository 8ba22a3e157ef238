import type { Request } from "../../api/types";
import { Prose } from "../../components/Prose";
import { latency } from "../../lib/format";
import { Waterfall } from "./Waterfall";

export function RequestDetail({ request }: { request: Request }) {
  return (
    <div class="request">
      <h3>
        {request.command}: {request.outcome} in {latency(request.took_seconds)}
      </h3>
      <p class="muted">
        Trace <span class="mono">{request.trace_id}</span> · partition {request.partition} · key hash{" "}
        <span class="mono">{request.key_hash}</span>
        {request.client && ` · client ${request.client}`}
        {request.forwarded && " · forwarded by another node"}
      </p>
      {request.detail && (
        <p>
          <Prose text={request.detail} />
        </p>
      )}
      <Waterfall request={request} />
    </div>
  );
}
