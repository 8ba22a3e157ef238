import type { Polled } from "../api/poll";
import type { Health } from "../api/types";
import { capitalize } from "../lib/format";
import type { Tone } from "./tone";

export interface Verdict {
  title: string;
  tone: Tone;
  /** Set only if the verdict is current. */
  health?: Health;
}

const tones: Record<string, Tone> = { healthy: "good", degraded: "warn", unavailable: "bad" };

/** Returns the verdict to show. One that could not be refreshed is replaced by "Unknown". */
export function verdictOf({ data, error, outdated }: Polled<Health>, stale: boolean): Verdict {
  if (stale || error || outdated) return { title: "Unknown", tone: "neutral" };
  if (!data) return { title: "Checking", tone: "neutral" };
  return { title: capitalize(data.verdict), tone: tones[data.verdict] ?? "neutral", health: data };
}

const severities: Record<string, Tone> = { critical: "bad", error: "bad", warning: "warn" };

export const severityTone = (severity: string): Tone => severities[severity] ?? "info";
