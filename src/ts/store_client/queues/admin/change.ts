/** The sender's side of protocol/queues/change_stamp.ts. */
import type { Environment } from '../../../common/time/environment.js';
import type { ChangeStamp } from '../../../protocol/messages.js';

/** An administrative change that takes effect at most once, however many calls and attempts it needs. */
export interface Change {
  /** Random, and the same in all attempts. */
  readonly id: string;
  /** When the first attempt began, on the monotonic clock. */
  readonly began_ms: number;
  /** When the caller stops waiting, on the monotonic clock. */
  readonly until_ms: number;
  /** Whether the caller has made an earlier attempt, whose outcome it does not know. */
  readonly is_repeated: boolean;
}

/** What a sender knows about one attempt. */
export interface Attempt {
  readonly timeout_ms: number;
  /** How far the receiver's clock is ahead of the sender's. */
  readonly offset_ms: number;
  /** Whether an earlier attempt of the same call may have taken effect. */
  readonly outcome_unknown: boolean;
}

/** Stamps an attempt that is sent now. */
export function stampOf(change: Change, clock: Environment, attempt: Attempt): ChangeStamp {
  const is_repeated = change.is_repeated || attempt.outcome_unknown;
  return {
    id: change.id,
    sent_ms: Math.floor(clock.wall_ms() + attempt.offset_ms),
    timeout_ms: attempt.timeout_ms,
    age_ms: is_repeated ? Math.max(1, Math.ceil(clock.monotonic_ms() - change.began_ms)) : 0,
  };
}
