import { useContext } from "preact/hooks";
import { usePoll } from "../../api/poll";
import { Traffic } from "../../charts/Traffic";
import { Findings } from "../../components/Findings";
import { Loaded } from "../../components/Loaded";
import { Page } from "../../components/Page";
import { Stale } from "../../components/tone";
import { verdictOf } from "../../components/verdict";
import { VerdictBanner } from "../../components/VerdictBanner";
import type { PageProps } from "../../shell/props";
import { Checks } from "./Checks";
import { ClusterFacts } from "./ClusterFacts";
import { Refusals } from "./Refusals";
import { Summary } from "./Summary";

export function OverviewPage({ status, health }: PageProps) {
  const history = usePoll("history", 5);
  const shown = verdictOf(health, useContext(Stale)).health;
  return (
    <Page title="Overview">
      <VerdictBanner health={health} />
      <Summary status={status} history={history} />
      <Findings findings={health.data?.findings ?? []} nextStep={shown?.next_step} />
      <Loaded from={history}>{(data) => <Traffic history={data} />}</Loaded>
      <Refusals refusals={status.refusals ?? []} />
      <Checks health={health} />
      <ClusterFacts status={status} />
    </Page>
  );
}
