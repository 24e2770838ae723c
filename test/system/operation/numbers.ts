/** Lists and summaries of numbers. */

/** The numbers from 0 to `length` - 1. */
export function range(length: number): number[] {
  return Array.from({ length }, (_, index) => index);
}

/** The median, or NaN for an empty list, which fails every comparison. */
export function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1] ?? Number.NaN;
}
