/** A bar beside the text that states the same value. With `limit`, the bar warns as it fills. */
export function Meter({ fraction, text, limit }: { fraction: number; text: string; limit?: boolean }) {
  const level = limit && fraction >= 0.9 ? "bad" : limit && fraction >= 0.8 ? "warn" : "";
  return (
    <span class="meter">
      <span class={`track ${level}`} aria-hidden="true">
        <span style={{ width: `${100 * Math.min(1, fraction)}%` }} />
      </span>
      {text}
    </span>
  );
}
