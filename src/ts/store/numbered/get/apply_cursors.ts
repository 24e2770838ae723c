/** Applies the CURSORS command. Every replica runs this code, so it may not depend on a clock or on configuration. */
import { assert } from '../../../errors.js';
import type { CursorsCommand } from '../../host/state/command.js';
import type { Machine } from '../../host/state/feature.js';
import type { GroupState } from '../../host/state/group_state.js';
import { CURSOR_NONE } from '../../shared/cursor.js';

/** Raises the replicated cursors of the consumer groups that a CURSORS command names. */
export function applyCursors(machine: Machine, group: GroupState, command: CursorsCommand): null {
  const { audits, progress, replays } = group.features;
  for (const { queue_id, consumer_group, prev, mark } of command.updates) {
    assert(prev <= group.last_cursor, 'an acknowledged cursor is not beyond the newest item');
    const { cursors, ledger } = machine.queueIn(group, queue_id);
    // `mark` is the digest of the delivered items, and a replay raises its epoch. Skip an update from an older epoch:
    // it may have been made before a replay, and would undo that replay.
    if (mark !== undefined && mark.epoch > 0 && ledger.isStale(consumer_group, mark)) continue;
    const { replicated_prev: before } = cursors.of(consumer_group);
    cursors.applyPrev(consumer_group, prev);
    progress.forget(queue_id, consumer_group, prev);
    // Ignore the marks that a snapshot would omit: those without a cursor, and those before the first AUDIT.
    if (mark === undefined || mark.epoch === 0 || prev === CURSOR_NONE || audits.last_instance === 0) continue;
    const deliveries = ledger.group(consumer_group);
    const { unaccounted } = deliveries.replicated.counters;
    deliveries.apply(mark);
    const missed = deliveries.replicated.counters.unaccounted - unaccounted;
    if (missed > 0) replays.countSkipped(queue_id, consumer_group, before, missed);
  }
  return null;
}
