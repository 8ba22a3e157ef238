import type { Request, RequestStep } from "../../api/types";

/** A row of a waterfall. Times are seconds since the outermost request began. */
export interface Span {
  step: RequestStep;
  depth: number;
  start: number;
  end: number;
  queue: number;
  store: number;
}

/**
 * Lists a request's steps, each followed by those of the node that it was forwarded to. Clocks of different nodes are
 * not compared: the remote part is centered in the step that waited for it.
 */
export function spansOf(request: Request, offset = 0, depth = 0): Span[] {
  return (request.steps ?? []).flatMap((step) => {
    const took = Math.max(0, (step.answered_seconds ?? request.took_seconds) - step.sent_seconds);
    const start = offset + step.sent_seconds;
    const store = Math.min(step.store_seconds, took);
    const span = { step, depth, start, end: start + took, store, queue: Math.min(step.queue_seconds, took - store) };
    if (!step.remote) return span;
    return [span, ...spansOf(step.remote, start + Math.max(0, took - step.remote.took_seconds) / 2, depth + 1)];
  });
}
