/**
 * A suspect is a message that may be crashing its workers. Each further crash leaves it less company, so that few
 * messages ever have to run alone. Replicas select leases by these numbers, so a change needs a new feature level.
 */

/** The limits that a group sets for a message. */
interface AttemptLimits {
  isLastAttempt(id: number, attempt: number): boolean;
  isNextOverrunLast(id: number): boolean;
}

/** A message is a suspect once this many of its leases in a row have expired. */
const SUSPECT_EXPIRIES = 2;
/** A suspect runs alone from this many expiries on, however many attempts it has left. */
const ALONE_EXPIRIES = 4;
/** The most suspects in a process whose crash would make each of them run alone. */
const LAST_ROUND_SUSPECTS_MAX = 16;

/** Whether a message with this many expiries in a row is a suspect. */
export function isSuspect(expiries: number): boolean {
  return expiries >= SUSPECT_EXPIRIES;
}

/** The most suspects that a process may already hold when it gets this attempt of a message. */
export function otherSuspectsMax(group: AttemptLimits, id: number, attempt: number, expiries: number): number {
  if (expiries >= ALONE_EXPIRIES || group.isLastAttempt(id, attempt) || group.isNextOverrunLast(id)) return 0;
  const is_last_round = expiries + 1 === ALONE_EXPIRIES || group.isLastAttempt(id, attempt + 1);
  return isSuspect(expiries) && is_last_round ? LAST_ROUND_SUSPECTS_MAX - 1 : Number.POSITIVE_INFINITY;
}
