/** Each run of a schedule is sent or counted as missed, and `overlap: skip` skips no more and no less than it must. */

import { schedulesOf } from '../../../../../src/ts/store/features/schedules/state/state.js';
import type { Change, Observer } from '../observer.js';

/** The interval of all schedules. */
export const EVERY_MS = 1_000;

/** Checks a step of a schedule. */
export function checkRuns({ command, partition }: Change, observer: Observer): void {
  const { name = '', run, next_ms = 0 } = command.schedule ?? command.send?.schedule ?? {};
  if (run === undefined) return;
  const { due_ms, sent_ms, missed, forwarded } = run;
  const { facts } = observer;
  observer.check(next_ms - due_ms === (missed + Number(sent_ms > 0)) * EVERY_MS, 'each run is sent or missed', name);
  if (sent_ms === 0) return;
  const [label, last] = [`${name}${new Date(sent_ms).toISOString()}`, String(facts.last('run', name) ?? '')];
  facts.add('run', name, label);
  if (forwarded) facts.add('sent', label, label);
  if (last === '' || schedulesOf(partition)?.get(name)?.definition.overlap !== 'skip') return;
  // A replay or a new group may bring the last message back while the master proposes the next one.
  observer.checkAcross(facts.last('ended', last), 'overlap: skip waits for the last message', label);
}

/** Notes the runs that all groups have settled. */
export function noteSettledRuns({ before, after }: Change, { facts }: Observer): void {
  for (const { id, content, is_open } of before.values()) {
    if (content.is_run && is_open && ![...after.values()].some((job) => job.id === id && job.is_open))
      facts.add('ended', content.label);
  }
}
