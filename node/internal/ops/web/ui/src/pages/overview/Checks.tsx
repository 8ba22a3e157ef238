import type { Polled } from "../../api/poll";
import type { Check, Finding, Health } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Card } from "../../components/Card";
import { Loaded } from "../../components/Loaded";
import { Prose } from "../../components/Prose";
import { severityTone } from "../../components/verdict";
import { capitalize } from "../../lib/format";

function item({ name, result, detail }: Check, findings: Finding[]) {
  // A failed check is explained by its worst finding, and findings are sorted from the worst.
  const finding = result === "failed" ? findings.find(({ check }) => check === name) : undefined;
  const text = finding?.summary ?? detail;
  return (
    <li key={name}>
      <span>{capitalize(name)}</span>
      <Badge tone={finding ? severityTone(finding.severity) : result === "passed" ? "good" : "neutral"}>
        {capitalize(finding?.severity ?? result)}
      </Badge>
      <p class="muted">{text && <Prose text={text} />}</p>
    </li>
  );
}

export function Checks({ health }: { health: Polled<Health> }) {
  return (
    <Card title="Checks" hint={<Prose text="The same as `kai doctor`" />}>
      <Loaded from={health}>
        {({ checks, findings }) => <ul class="checks">{checks?.map((check) => item(check, findings ?? []))}</ul>}
      </Loaded>
    </Card>
  );
}
