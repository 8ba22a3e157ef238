/** Shown in place of a value that is not known. */
export const none = "–";

const grouped = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const significant = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const shortened = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const timeOfDay = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const day = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short", year: "numeric" });

export const count = (n: number) => grouped.format(n);
export const compact = (n: number) => shortened.format(n).replace("K", "k");
export const perSecond = (n: number) => `${compact(n)}/s`;
export const plural = (n: number, noun: string) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;
export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);
export const shortID = (id: string) => id.slice(0, 8);

/** Leaves out the middle of a long name. Pods differ at the end of theirs, and hosts at the start. */
export const shorten = (name: string, most: number) =>
  name.length > most ? `${name.slice(0, most / 2)}…${name.slice(1 - most / 2)}` : name;

export function percent(fraction: number): string {
  const value = 100 * fraction;
  return `${value > 0 && value < 10 ? Number(value.toPrecision(2)) : Math.round(value)}%`;
}

export function bytes(n: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  for (; Math.round(n) >= 1024 && unit < units.length - 1; unit++) n /= 1024;
  return `${(n < 1000 ? significant : grouped).format(n)} ${units[unit] ?? ""}`;
}

/** Formats the duration of a request. */
export function latency(seconds: number): string {
  if (seconds === 0) return "0 ms";
  if (seconds < 0.001) return `${count(seconds * 1e6)} µs`;
  return seconds < 1 ? `${significant.format(seconds * 1e3)} ms` : `${significant.format(seconds)} s`;
}

/** Formats a longer duration in its two largest units. */
export function duration(seconds: number): string {
  const s = Math.max(0, Math.round(seconds));
  const pair = (size: number, unit: string, restSize: number, restUnit: string) => {
    const rest = Math.floor((s % size) / restSize);
    return `${Math.floor(s / size)} ${unit}${rest > 0 ? ` ${rest} ${restUnit}` : ""}`;
  };
  if (s >= 86400) return pair(86400, "d", 3600, "h");
  if (s >= 3600) return pair(3600, "h", 60, "min");
  return s >= 60 ? pair(60, "min", 1, "s") : `${s} s`;
}

export const secondsBetween = (from: string, to: string) => (Date.parse(to) - Date.parse(from)) / 1000;

/** Formats an age. `now` is the node's time, so that the browser's clock does not matter. */
export function ago(time: string, now: string): string {
  const seconds = secondsBetween(time, now);
  return seconds < -10 ? `${duration(-seconds)} in the future` : `${duration(seconds)} ago`; // clocks may be 10 s apart
}

/** Formats an age in its largest unit, where there is little room. */
export const roughlyAgo = (time: string, now: string) => ago(time, now).replace(/^(\d+ \w+) \d+ \w+/, "$1");

export const clock = (time: string | number) => timeOfDay.format(new Date(time));
export const dateTime = (time: string | number) => `${day.format(new Date(time))}, ${clock(time)}`;
