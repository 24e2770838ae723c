/**
 * The rules for a `ChangeStamp`, which each attempt of an administrative change carries. Its id lets a store recognise
 * a repetition, and its times let every receiver discard an attempt that no caller waits for any more.
 */
import type { ChangeStamp, QueueEntry } from '../messages.js';
import { QueueError } from './errors.js';

/** A sender's clock may be this far ahead of the receiver's before the sender has to correct its stamps. */
const CLOCK_TOLERANCE_MS = 1_000;

/** The assumed age of a repeated change whose sender does not say when the first attempt began. */
export const ASSUMED_AGE_MS = 600_000;

/** The message for an attempt of which `isAwaited` is false. */
export const LATE_ATTEMPT = "the request arrived after its time limit, or its sender's clock differs from the server's";

/** Refuses an attempt that is late, or whose sender has another time. A sender that still waits tries again. */
export class LateAttemptError extends QueueError {
  /** The receiver's clock, by which the sender corrects its next stamp. */
  readonly now_ms: number;

  constructor(now_ms: number) {
    super('unavailable', LATE_ATTEMPT);
    this.now_ms = Math.floor(now_ms);
  }
}

/** Whether the sender of an attempt is still waiting for it. */
export function isAwaited({ sent_ms, timeout_ms }: ChangeStamp, now_ms: number): boolean {
  return now_ms >= sent_ms - CLOCK_TOLERANCE_MS && now_ms <= sent_ms + timeout_ms;
}

/** Throws LateAttemptError unless the sender of an attempt is still waiting for it. */
export function checkAwaited(stamp: ChangeStamp, now_ms: number): void {
  if (!isAwaited(stamp, now_ms)) throw new LateAttemptError(now_ms);
}

/** The earliest time, by the receiver's clock, at which an attempt of this change can have taken effect. */
export function beganMs({ sent_ms, age_ms }: ChangeStamp, now_ms: number): number {
  return Math.min(sent_ms, now_ms) - (age_ms === 0 ? 0 : age_ms + CLOCK_TOLERANCE_MS);
}

/**
 * Whether the first attempt of a repeated change certainly began before `time_ms`. A gateway has already added one
 * tolerance to the age, and the clocks of two nodes may differ by another. A time in the future comes from a wrong clock.
 */
export function beganBefore({ sent_ms, age_ms }: ChangeStamp, time_ms: number, now_ms: number): boolean {
  if (age_ms === 0 || age_ms >= ASSUMED_AGE_MS || time_ms > now_ms) return false;
  return sent_ms - age_ms + 2 * CLOCK_TOLERANCE_MS < time_ms;
}

/** Whether a queue was certainly created after `time_ms`. A creation in the future comes from a wrong clock. */
export function isCreatedAfter({ created_at_ms }: QueueEntry, time_ms: number, now_ms: number): boolean {
  return created_at_ms <= now_ms && time_ms + 2 * CLOCK_TOLERANCE_MS < created_at_ms;
}

/** Refuses a repeated send or receive that is older than its queue, with an error that its first attempt could get. */
export function checkSameQueue(queue: QueueEntry, age_ms: number, now_ms: number): void {
  if (age_ms === 0 || !isCreatedAfter(queue, now_ms - age_ms, now_ms)) return;
  const problem = `queue "${queue.name}" was created after the first attempt of this request`;
  throw new QueueError('queue_not_found', `${problem}: make a new request if it is meant for the new queue`, true);
}

/**
 * Whether a change that has no record may have had one. `forgotten_ms` is the time of the last record that was dropped.
 * If that lies in the future, a clock was wrong, which must not block the changes that are not repetitions.
 */
export function mayBeForgotten(stamp: ChangeStamp, forgotten_ms: number, now_ms: number): boolean {
  return beganMs(stamp, now_ms) < forgotten_ms && (stamp.age_ms > 0 || forgotten_ms <= now_ms);
}

/** The message for a change of which `mayBeForgotten` is true. */
export const FORGOTTEN_CHANGE =
  'an earlier attempt may have made this change, and the cluster no longer remembers that far back: ' +
  'check the current state, and make the change again if it is missing';
