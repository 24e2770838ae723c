/** Decides which of a schedule's due runs is sent next, and which are missed. */
import { DAY_MS } from '../../../../protocol/queues/time_zone.js';
import { timetableOf } from '../../../../protocol/queues/timetable.js';
import type { Schedule } from '../state/state.js';

/** With `missed: all`, at most this many of the latest runs are sent after an outage. */
export const CATCH_UP_RUNS_MAX = 1_000;
/** With `missed: none`, a run is still sent this late, so that a failover does not cost it. */
export const ON_TIME_MS = 5_000;
/** A run that is later than this is missed under every policy. It bounds the days that one step has to count. */
export const LATE_MS_MAX = 366 * DAY_MS;

/** One step of a schedule: `missed` runs are skipped, and then at most one is sent. */
export interface PlannedRun {
  readonly missed: number;
  /** The time of the run to send, or 0. */
  readonly sent_ms: number;
  /** The first run after this step. It always lies after the schedule's present `next_ms`. */
  readonly next_ms: number;
}

/** Plans the next step of a schedule whose `next_ms` has come. Throws QueueError if its time zone is unknown. */
export function planRun({ definition, next_ms: due_ms }: Schedule, now_ms: number): PlannedRun {
  const timetable = timetableOf(definition.times, due_ms);
  const late_ms = now_ms - due_ms;
  const is_too_late = late_ms > LATE_MS_MAX;
  const later = timetable.count(due_ms, is_too_late ? Math.min(now_ms - LATE_MS_MAX, due_ms + LATE_MS_MAX) : now_ms);
  const is_on_time = later.count === 0 && late_ms <= ON_TIME_MS;
  if (is_too_late || (definition.missed === 'none' && !is_on_time)) {
    return { missed: 1 + later.count, sent_ms: 0, next_ms: timetable.next(later.through_ms) };
  }
  const missed = Math.max(0, 1 + later.count - (definition.missed === 'all' ? CATCH_UP_RUNS_MAX : 1));
  const sent_ms = missed === 0 ? due_ms : timetable.next(timetable.count(due_ms, now_ms, missed - 1).through_ms);
  return { missed, sent_ms, next_ms: timetable.next(sent_ms) };
}
