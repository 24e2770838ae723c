import { equalShare } from '../../../queue/limit_shares.js';

/**
 * Divides a limit among the partitions of a queue, each of which needs some of it. The shares are equal if that
 * satisfies all. Otherwise every partition gets what it needs, as far as max-min fairness allows, and then room to grow.
 * No share is below `minimum`.
 */
export function planShares(limit: number, needs: readonly number[], minimum: number): number[] {
  const equal = needs.map((_, index) => equalShare(limit, needs.length, index));
  if (needs.every((need, index) => need <= (equal[index] ?? 0))) return equal;
  const least = equal.map((share) => Math.min(share, minimum));
  const ceilings = [needs, needs.map((need) => 2 * need), needs.map(() => limit)];
  return ceilings.reduce<number[]>((shares, ceiling) => raiseEvenly(shares, ceiling, limit - sum(shares)), least);
}

/** Adds up to `spare` to the shares, always to the lowest ones, but raises none above its ceiling. */
export function raiseEvenly(shares: readonly number[], ceilings: readonly number[], spare: number): number[] {
  const filledTo = (level: number): number[] =>
    shares.map((share, index) => Math.max(share, Math.min(level, ceilings[index] ?? 0)));
  const total = sum(shares) + Math.max(0, spare);
  let [low, high] = [0, Math.max(...ceilings)];
  while (low < high) {
    const level = high - Math.floor((high - low) / 2);
    if (sum(filledTo(level)) <= total) low = level;
    else high = level - 1;
  }
  const raised = filledTo(low);
  let remainder = total - sum(raised);
  for (const [index, share] of raised.entries()) {
    if (remainder <= 0 || share !== low || share >= (ceilings[index] ?? 0)) continue;
    raised[index] = share + 1;
    remainder -= 1;
  }
  return raised;
}

/** The sum of some numbers. */
export function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, each) => total + each, 0);
}
