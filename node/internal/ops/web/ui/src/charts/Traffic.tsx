import type { History } from "../api/types";
import { Empty } from "../components/Empty";
import { MissingNodes } from "../components/MissingNodes";
import { latency, perSecond } from "../lib/format";
import { Chart } from "./Chart";

const milliseconds = (ms: number) => latency(ms / 1000);

/** The last hour of client traffic, from the first step that any node reported. */
export function Traffic({ history }: { history: History }) {
  const first = history.reporting?.findIndex((nodes) => nodes > 0) ?? -1;
  const reported = <T,>(values: T[] | null) => values?.slice(first) ?? [];
  const line = (label: string, values: (number | null)[] | null) => ({ label, values: reported(values) });
  const times = reported(history.times);
  return (
    <>
      <MissingNodes missing={history.silent?.map((node) => ({ node, reason: "the charts lack this traffic" })) ?? []} />
      {first < 0 ? (
        <div class="card">
          <Empty title="No traffic history yet">
            Nodes take a sample every {history.step_seconds} seconds and keep the last hour in memory.
          </Empty>
        </div>
      ) : (
        <div class="columns">
          <Chart
            title="Request rate"
            hint="Client operations per second"
            times={times}
            lines={[line("Reads", history.reads), line("Writes", history.writes)]}
            format={perSecond}
          />
          <Chart
            title="Latency"
            hint="Percentiles of all operations"
            times={times}
            lines={[line("p50", history.p50_ms), line("p99", history.p99_ms), line("p99.9", history.p999_ms)]}
            format={milliseconds}
          />
          <Chart
            title="Errors"
            hint="Operations that failed or have an unknown outcome"
            times={times}
            lines={[line("Errors", history.errors)]}
            format={perSecond}
          />
          <Chart
            title="Refusals"
            hint="Requests and connections that were turned away"
            times={times}
            lines={[line("Refusals", history.refusals)]}
            format={perSecond}
          />
        </div>
      )}
    </>
  );
}
