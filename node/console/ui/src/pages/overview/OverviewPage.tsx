import { usePoll } from "../../api/poll";
import { Traffic } from "../../charts/Traffic";
import { Findings } from "../../components/Findings";
import { Loaded } from "../../components/Loaded";
import { Page } from "../../components/Page";
import { VerdictBanner } from "../../components/VerdictBanner";
import type { PageProps } from "../../shell/props";
import { Checks } from "./Checks";
import { ClusterFacts } from "./ClusterFacts";
import { Refusals } from "./Refusals";
import { Summary } from "./Summary";

export function OverviewPage({ status, health }: PageProps) {
  const history = usePoll("history", 5);
  return (
    <Page title="Overview">
      <VerdictBanner health={health} />
      <Summary status={status} history={history} />
      <Findings findings={health.data?.findings ?? []} />
      <Loaded from={history}>{(data) => <Traffic history={data} />}</Loaded>
      <Refusals refusals={status.refusals ?? []} />
      <Checks health={health} />
      <ClusterFacts status={status} />
    </Page>
  );
}
