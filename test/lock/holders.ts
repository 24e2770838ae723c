/** Checks that a lock had one holder at a time, and that fencing tokens increased from holder to holder. */

/** One successful acquisition. All times come from the same clock. */
export interface HoldingPeriod {
  readonly token: bigint;
  readonly called_ms: number;
  readonly answered_ms: number;
  readonly lease_ms: number;
  /** When the holder started to release the lock, or Infinity if it let the lease expire. */
  readonly released_ms: number;
}

/** Returns a description of the first violation, or null. A holder's lease counts from the time of its call. */
export function checkHolders(periods: readonly HoldingPeriod[]): string | null {
  const by_token = periods.toSorted((a, b) => Number(a.token - b.token));
  for (const [i, next] of by_token.entries()) {
    const before = by_token[i - 1];
    if (before === undefined) continue;
    if (before.token === next.token) return `token ${next.token} was given twice`;
    const end_ms = Math.min(before.released_ms, before.called_ms + before.lease_ms);
    if (next.answered_ms < end_ms) return `token ${next.token} was given while ${before.token} still held the lock`;
  }
  return null;
}
