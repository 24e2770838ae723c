/** Checks that a lock had one holder at a time, and that tokens rose from holder to holder. */

/** One acquisition that succeeded; times are on one clock. */
export interface Tenure {
  readonly token: bigint;
  readonly called_ms: number;
  readonly answered_ms: number;
  readonly lease_ms: number;
  /** When the holder began to release it, Infinity if it let the lease run out. */
  readonly released_ms: number;
}

/** Null if it is so, else what is wrong. The holder knows that it holds the lock until its lease, counted from the call, ends. */
export function checkHolders(holdingPeriods: readonly Tenure[]): string | null {
  const by_token = holdingPeriods.toSorted((a, b) => Number(a.token - b.token));
  for (const [i, next] of by_token.entries()) {
    const before = by_token[i - 1];
    if (before === undefined) continue;
    if (before.token === next.token) return `token ${next.token} was given twice`;
    const end_ms = Math.min(before.released_ms, before.called_ms + before.lease_ms);
    if (next.answered_ms < end_ms) return `token ${next.token} was given while ${before.token} still held the lock`;
  }
  return null;
}
