import type { Finding } from "../api/types";
import { capitalize, plural } from "../lib/format";
import { Badge } from "./Badge";
import { Card } from "./Card";
import { NodeLinks } from "./NodeLinks";
import { Prose } from "./Prose";
import { severityTone } from "./verdict";

interface Props {
  /** Sorted from the worst. */
  findings: Finding[];
  /** A fix that the page already shows, and that is left out here. */
  nextStep?: string;
}

/** Shows every error, or else the first finding. The others are folded, so that they leave room for the charts. */
export function Findings({ findings, nextStep }: Props) {
  if (findings.length === 0) return null;
  const shown = Math.max(1, findings.filter(({ severity }) => severity === "critical" || severity === "error").length);
  const folded = findings.slice(shown);
  return (
    <Card title="Findings">
      <List findings={findings.slice(0, shown)} nextStep={nextStep} />
      {folded.length > 0 && (
        <details class="more-findings">
          <summary>{plural(folded.length, "more finding")}</summary>
          <List findings={folded} nextStep={nextStep} />
        </details>
      )}
    </Card>
  );
}

function List({ findings, nextStep }: Props) {
  return (
    <ul class="findings">
      {findings.map(({ id, severity, summary, details, nodes, fix }) => (
        // Refusals of all causes share an ID, and differ in their fixes.
        <li key={`${id} ${fix ?? ""}`}>
          <Badge tone={severityTone(severity)}>{capitalize(severity)}</Badge>
          <div>
            <strong>
              <Prose text={summary} />
            </strong>
            {details?.map((detail) => (
              <p key={detail} class="muted">
                {detail}
              </p>
            ))}
            {fix && fix !== nextStep && (
              <p>
                <Prose text={fix} />
              </p>
            )}
            {nodes && (
              <p class="muted">
                Affects <NodeLinks ids={nodes} />
              </p>
            )}
          </div>
        </li>
      ))}
    </ul>
  );
}
