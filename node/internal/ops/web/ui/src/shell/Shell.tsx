import { useEffect, useMemo, useRef } from "preact/hooks";
import { NodeNames } from "../api/names";
import { usePoll } from "../api/poll";
import type { Session } from "../api/types";
import { Loaded } from "../components/Loaded";
import { Notice } from "../components/Notice";
import { Prose } from "../components/Prose";
import { Stale } from "../components/tone";
import { verdictOf } from "../components/verdict";
import { VerdictBanner } from "../components/VerdictBanner";
import { clock } from "../lib/format";
import { route } from "../lib/route";
import { useStore } from "../lib/store";
import { Content } from "./Content";
import { Navigation } from "./Navigation";
import { pages } from "./pages";
import { TopBar } from "./TopBar";

export function Shell({ session }: { session: Session }) {
  const { page, item } = useStore(route);
  const status = usePoll("status", 3);
  const health = usePoll("health", 3);
  const stale = status.error !== undefined || status.outdated === true;
  const verdict = verdictOf(health, stale);
  const troubled = verdict.health !== undefined && verdict.tone !== "good";
  const names = useMemo(() => new Map(status.data?.nodes?.map(({ id, name }) => [id, name])), [status.data]);

  const title = pages.find(({ id }) => id === page)?.title ?? "Not found";
  const cluster = status.data?.cluster.name;
  useEffect(() => {
    document.title = [verdict.title, title, `Kai ${cluster ?? ""}`].join(" · ");
  }, [verdict.title, title, cluster]);

  // A new page starts at the top, with the focus on its content.
  const main = useRef<HTMLElement>(null);
  const shown = useRef(page + item);
  useEffect(() => {
    if (shown.current === page + item) return;
    shown.current = page + item;
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [page, item]);

  return (
    <NodeNames.Provider value={names}>
      <div class="shell">
        <TopBar session={session} status={status.data} verdict={verdict} onSkip={() => main.current?.focus()} />
        <Navigation current={page} session={session} status={status.data} />
        <main ref={main} tabIndex={-1} class={stale ? "stale" : ""}>
          {status.error && status.data && (
            <Notice tone="bad">
              <strong>
                <Prose text={status.error} />
              </strong>{" "}
              Everything below is from {clock(status.at)} and may be out of date. The console keeps retrying; other
              nodes serve the same console.
            </Notice>
          )}
          {troubled && page !== "overview" && <VerdictBanner health={health} />}
          <Stale.Provider value={stale && status.data !== undefined}>
            <Loaded from={status}>
              {(data) => (
                <Content key={page + item} page={page} item={item} session={session} status={data} health={health} />
              )}
            </Loaded>
          </Stale.Provider>
        </main>
      </div>
    </NodeNames.Provider>
  );
}
