/** Durations as people write them. This file imports nothing, so that the CLI and the console share it. */

/** The units of a duration and their milliseconds, longest first. */
export const TIME_UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1_000],
  ['ms', 1],
] as const;

const PART = /(\d+(?:\.\d+)?)([a-z]+)(?: (?=\d))?/gy;

/** Converts `500ms`, `30s`, `1.5h`, `1h30m` or `7d` to milliseconds, and any other text to null. 0 needs no unit. */
export function parseDuration(text: string): number | null {
  if (text === '0') return 0;
  let [total_ms, length, previous_ms] = [0, 0, Number.POSITIVE_INFINITY];
  for (const [part, amount, unit] of text.matchAll(PART)) {
    const [, unit_ms] = TIME_UNITS.find(([each]) => each === unit) ?? [];
    // Units that do not descend, as in "1m30m", are a typing error.
    if (unit_ms === undefined || unit_ms >= previous_ms) return null;
    total_ms += Number(amount) * unit_ms;
    length += part.length;
    previous_ms = unit_ms;
  }
  const duration_ms = Math.round(total_ms);
  return length > 0 && length === text.length && Number.isSafeInteger(duration_ms) ? duration_ms : null;
}

/** Formats a duration exactly, in the largest unit that divides it: 90,000 gives "90s". */
export function formatDuration(duration_ms: number): string {
  const [unit, unit_ms] = TIME_UNITS.find(([, each_ms]) => duration_ms % each_ms === 0) ?? ['ms', 1];
  return duration_ms === 0 ? '0s' : `${duration_ms / unit_ms}${unit}`;
}

/** Formats the time between two instants to a tenth of its largest unit, such as "1.5m", if both are known. */
export function formatElapsed(from: string | undefined, to: string | undefined): string | undefined {
  if (from === undefined || to === undefined) return undefined;
  return formatRoughly(Math.max(0, Date.parse(to) - Date.parse(from)));
}

/** Formats a duration to a tenth of its largest unit, such as "1.5m". */
export function formatRoughly(elapsed_ms: number): string {
  const [unit, unit_ms] = TIME_UNITS.find(([, each_ms]) => elapsed_ms >= each_ms) ?? ['ms', 1];
  return `${Math.round((10 * elapsed_ms) / unit_ms) / 10}${unit}`;
}
