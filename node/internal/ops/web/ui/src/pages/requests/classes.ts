import type { Tone } from "../../components/tone";

/** The reasons for which a node records a request. */
export const classes: { name: string; label: string; tone: Tone; meaning: string }[] = [
  { name: "slow", label: "Slow", tone: "warn", meaning: "took at least KAI_TRACE_SLOW" },
  { name: "failed", label: "Failed", tone: "bad", meaning: "failed or have an unknown outcome" },
  { name: "diverged", label: "Diverged", tone: "info", meaning: "found replicas with different versions" },
  { name: "hinted", label: "Hinted", tone: "info", meaning: "left a replica behind" },
  {
    name: "sampled",
    label: "Sampled",
    tone: "neutral",
    meaning: "were sampled; KAI_TRACE_RATIO or OTEL_TRACES_SAMPLER sets how many are",
  },
];
