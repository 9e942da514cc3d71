// Numbers, times and messages as the pages show them.

export const NONE = "–";
export const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
export const MIB = 1024 ** 2;
export const GIB = 1024 ** 3;
export const HOUR = 3600;
export const DAY = 24 * HOUR;

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const threeDigits = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const dateAndTime = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium", hourCycle: "h23" });

export const number = (value: number) => (value < 100 ? threeDigits : whole).format(Math.round(value * 100) / 100);

export const count = (value: number, singular: string, plural = `${singular}s`) =>
  `${number(value)} ${value === 1 ? singular : plural}`;

export const percent = (part: number, total: number) => `${total > 0 ? Math.floor((100 * part) / total) : 0}%`;

export function bytes(value: number | null): string {
  if (value === null) return NONE;
  const power = Math.floor(Math.log2(Math.max(1, value)) / 10);
  return `${number(value / 1024 ** power)} ${BYTE_UNITS[power] ?? ""}`;
}

export const throughput = (value: number) => `${bytes(value)}/s`;

export function latency(ms: number | null): string {
  if (ms === null) return NONE;
  if (ms >= 1000) return `${number(ms / 1000)} s`;
  return ms > 0 && ms < 1 ? `${number(ms * 1000)} µs` : `${number(ms)} ms`;
}

export function duration(seconds: number): string {
  if (seconds >= 2 * DAY) return count(Math.round(seconds / DAY), "day");
  if (seconds >= 2 * HOUR || seconds === HOUR) return count(Math.round(seconds / HOUR), "hour");
  if (seconds >= 120) return count(Math.round(seconds / 60), "minute");
  return count(Math.round(seconds), "second");
}

export const time = (unixSeconds: number | null) => (unixSeconds ? dateAndTime.format(unixSeconds * 1000) : NONE);

export function forecast(fullInDays: number | null): string {
  if (fullInDays === null) return "No forecast";
  return fullInDays > 365 ? "Full in more than a year" : `Full in ${duration(fullInDays * DAY)}`;
}

/** Capitalizes a message of the server, unless it starts with a name such as `osd.1`. */
export const capitalize = (text: string) => text.replace(/^[a-z](?=[a-z]*([ ,]|$))/, (first) => first.toUpperCase());

export const sentence = (text: string) => capitalize(text) + (/[.?!]$|^$/.test(text) ? "" : ".");

/** Turns an identifier such as `read_only` into a label. */
export const words = (identifier: string) => capitalize(identifier.replace(/[_-]/g, " "));

export const errorText = (error: unknown) => sentence(error instanceof Error ? error.message : String(error));
