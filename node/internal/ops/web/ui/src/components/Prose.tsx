import { capitalize } from "../lib/format";

const code = /(`[^`]+`|"kai [^"]+"|\bkai status\b|\b(?:KAI|OTEL)_[A-Z_]+\b(?:=\S*\w)?)/;

/** A message of the node as a sentence, with its commands and variables set as code. */
export function Prose({ text }: { text: string }) {
  const sentence = (/^(?!kai )[a-z]+[ ,:]/.test(text) ? capitalize(text) : text) + (/[.!?]$/.test(text) ? "" : ".");
  return <>{sentence.split(code).map((part, i) => (i % 2 ? <code>{part.replace(/^[`"]|[`"]$/g, "")}</code> : part))}</>;
}
