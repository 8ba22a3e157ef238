import { usePoll } from "../../api/poll";
import { Traffic } from "../../charts/Traffic";
import { Loaded } from "../../components/Loaded";

export function NodeTraffic({ id }: { id: string }) {
  return <Loaded from={usePoll("history", 5, { node: id })}>{(history) => <Traffic history={history} />}</Loaded>;
}
