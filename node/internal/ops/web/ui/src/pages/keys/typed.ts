/** Matches a key as Kai displays it: each backslash starts `\\` or `\xNN`. */
const displayed = /^(?:[^\\]|\\\\|\\x[0-9a-f]{2})*$/i;

/** Returns the parameters for a key that was typed or pasted. Text with any other backslash is taken literally. */
export function keyParams(text: string): { key: string; key_base64?: string } {
  if (!text.includes("\\") || !displayed.test(text)) return { key: text };
  const bytes = String.fromCharCode(...new TextEncoder().encode(text)).replace(/\\(?:\\|x(..))/gi, (_, hex?: string) =>
    hex ? String.fromCharCode(parseInt(hex, 16)) : "\\",
  );
  return { key: text, key_base64: btoa(bytes) };
}
