import { useContext } from "preact/hooks";
import type { Polled } from "../api/poll";
import type { Health } from "../api/types";
import { Icon } from "./Icon";
import { Prose } from "./Prose";
import { Stale } from "./tone";
import { verdictOf } from "./verdict";
import { clock } from "../lib/format";

export function VerdictBanner({ health }: { health: Polled<Health> }) {
  const { title, tone, health: current } = verdictOf(health, useContext(Stale));
  return (
    <section class={`verdict ${tone}`} aria-label="Verdict">
      <Icon name={tone} />
      <div>
        <h2>{title}</h2>
        {current ? (
          <p>
            <Prose text={current.cause} />
          </p>
        ) : (
          <p>
            {health.error && <Prose text={health.error} />}{" "}
            {health.data && `The last verdict, at ${clock(health.at)}, was ${health.data.verdict}.`}
          </p>
        )}
        {current?.next_step && (
          <p>
            <strong>Next step:</strong> <Prose text={current.next_step} />
          </p>
        )}
      </div>
    </section>
  );
}
