/** Durations as people write them. This file imports nothing, so that the CLI and the console share it. */

/** The units of a duration and their milliseconds, longest first. */
export const TIME_UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1_000],
  ['ms', 1],
] as const;

/** Converts `500ms`, `30s`, `10m`, `1.5h` or `7d` to milliseconds, and any other text to null. Only 0 needs no unit. */
export function parseDuration(text: string): number | null {
  const [, amount, unit] = /^(\d+(?:\.\d+)?)([a-z]+)$/.exec(text === '0' ? '0s' : text) ?? [];
  const [, unit_ms] = TIME_UNITS.find(([each]) => each === unit) ?? [];
  const duration_ms = Math.round(Number(amount) * Number(unit_ms));
  return Number.isSafeInteger(duration_ms) ? duration_ms : null;
}

/** Formats a duration exactly, in the largest unit that divides it: 90,000 gives "90s". */
export function formatDuration(duration_ms: number): string {
  const [unit, unit_ms] = TIME_UNITS.find(([, each_ms]) => duration_ms % each_ms === 0) ?? ['ms', 1];
  return duration_ms === 0 ? '0s' : `${duration_ms / unit_ms}${unit}`;
}
