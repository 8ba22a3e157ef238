import { useEffect, useState } from "preact/hooks";
import { Store } from "../lib/store";
import { explain, get, type Params, type Queries } from "./client";

export interface Polled<T> {
  /** The last answer, which is kept when a refresh fails. */
  data?: T;
  /** When `data` arrived, by the browser's clock. */
  at: number;
  /** Why the last attempt failed. */
  error?: string;
  /** The data is old because polling was paused. A refresh is under way. */
  outdated?: boolean;
}

const refreshes = new Store(0);

/** Refreshes everything on the page now, for example after an action. */
export const refreshAll = () => refreshes.set(refreshes.value + 1);

/**
 * Fetches a route, and again `seconds` after each answer, so requests never pile up on a slow node.
 * Polling pauses while the tab is hidden.
 */
export function usePoll<P extends keyof Queries>(path: P, seconds: number, params: Params = {}): Polled<Queries[P]> {
  const query = new URLSearchParams(params).toString();
  const source = `${path}?${query}`;
  const [state, setState] = useState<Polled<Queries[P]> & { source?: string }>({ at: 0 });

  useEffect(() => {
    let last: Polled<Queries[P]> = { at: 0 };
    let timer: number | undefined;
    let latest = 0; // only the latest request may publish its answer
    const publish = (next: typeof last) => setState({ ...(last = next), source });

    const refresh = () => {
      clearTimeout(timer);
      const attempt = ++latest;
      if (document.hidden) return;
      if (last.data && Date.now() - last.at > (seconds + 10) * 1000) publish({ ...last, outdated: true });
      const finish = (next: typeof last) => {
        if (attempt !== latest) return;
        publish(next);
        timer = window.setTimeout(refresh, seconds * 1000);
      };
      get(path, Object.fromEntries(new URLSearchParams(query))).then(
        (data) => finish({ data, at: Date.now() }),
        (error: unknown) => finish({ ...last, error: explain(error) }),
      );
    };

    refresh();
    const unsubscribe = refreshes.subscribe(refresh);
    document.addEventListener("visibilitychange", refresh);
    return () => {
      latest++;
      clearTimeout(timer);
      unsubscribe();
      document.removeEventListener("visibilitychange", refresh);
    };
  }, [path, query, seconds, source]);

  return state.source === source ? state : { at: 0 };
}
