import { createContext } from "preact";
import { useContext } from "preact/hooks";

export type Tone = "good" | "warn" | "bad" | "info" | "neutral";

/** True for components that show data which could not be refreshed. */
export const Stale = createContext(false);

/** Returns the tone to show. Stale data is never presented as good. */
export function useTone(tone: Tone): Tone {
  return useContext(Stale) && tone === "good" ? "neutral" : tone;
}
