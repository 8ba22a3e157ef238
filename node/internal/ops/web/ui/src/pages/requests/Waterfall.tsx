import type { Request } from "../../api/types";
import { NodeLink } from "../../components/NodeLink";
import { max } from "../../lib/collections";
import { latency, none } from "../../lib/format";
import { type Span, spansOf } from "./spans";

function reply({ step }: Span) {
  if (step.answered_seconds === undefined) return <span class="muted">none yet</span>;
  const text = `${step.status ?? ""}${step.stale ? ", stale" : ""}`;
  return <span class={text === "ok" ? "" : "warn"}>{text}</span>;
}

/** The messages of a request on a time axis. It is a table, so every bar also has its figures as text. */
export function Waterfall({ request }: { request: Request }) {
  const spans = spansOf(request);
  if (spans.length === 0) return <p class="muted">No message was sent to a replica.</p>;
  const latest = max(spans, (span) => span.end);
  const total = Math.max(request.took_seconds, latest) || 1;
  const share = (part: number, whole: number) => `${(100 * part) / (whole || 1)}%`;

  const row = (span: Span, i: number) => {
    const { step, depth, start, end, queue, store } = span;
    const answered = step.answered_seconds !== undefined;
    return (
      <tr key={i}>
        <td>
          {"↳ ".repeat(depth)}
          {step.message}
          {step.digest && <span class="muted"> (ballot only)</span>}
        </td>
        <td>
          <NodeLink id={step.node} />
        </td>
        <td class="lane">
          <div
            class={`bar ${answered ? "" : "unanswered"}`}
            role="img"
            aria-label={`Sent at ${latency(start)}`}
            style={{ marginLeft: share(start, total), width: share(end - start, total) }}
          >
            <span class="queue" style={{ width: share(queue, end - start) }} />
            <span class="store" style={{ width: share(store, end - start) }} />
          </div>
        </td>
        <td class="number">{answered ? latency(end - start) : none}</td>
        <td class="number">{answered ? latency(queue) : none}</td>
        <td class="number">{answered ? latency(store) : none}</td>
        <td title={step.ballot && `Ballot ${step.ballot}`}>{reply(span)}</td>
      </tr>
    );
  };

  return (
    <table class="waterfall" aria-label={`Waterfall of ${request.command}`}>
      <thead>
        <tr>
          <th scope="col">Message</th>
          <th scope="col">Replica</th>
          <th scope="col" class="lane">
            <span class="axis">
              <span>0</span> <span>{latency(total / 2)}</span> <span>{latency(total)}</span>
            </span>
          </th>
          <th scope="col" class="number">
            <i class="swatch wait" /> Round trip
          </th>
          <th scope="col" class="number">
            <i class="swatch queue" /> Queue
          </th>
          <th scope="col" class="number">
            <i class="swatch store" /> Store
          </th>
          <th scope="col">Reply</th>
        </tr>
      </thead>
      <tbody>{spans.map(row)}</tbody>
    </table>
  );
}
