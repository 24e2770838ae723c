/** Applies the ADD command. Every replica runs this code, so it may not depend on a clock or on configuration. */

import { viewOf } from '../../../common/encoding/data_view.js';
import { assert } from '../../../errors.js';
import { type ItemRanges, scanAddRequest } from '../../../protocol/add_request.js';
import { type AddSequences, scanAddSequences } from '../../../protocol/add_sequences.js';
import type { AddCommand } from '../../host/state/command.js';
import type { Machine } from '../../host/state/feature.js';
import type { GroupState } from '../../host/state/group_state.js';
import { CURSOR_NONE } from '../../shared/cursor.js';
import { itemChecksum } from '../../shared/item_checksum.js';
import type { QueueState } from '../queue/queue_state.js';

/** The result that the proposer of an ADD receives. */
export interface AddResult {
  /** Cursor of the first item. If `cursors` is null, the other items have consecutive cursors. */
  readonly first_cursor: number;
  /** Number of items appended. Duplicates are not counted here or in `item_bytes`. */
  readonly items: number;
  readonly item_bytes: number;
  /**
   * The cursor of each item if some were duplicates, else null. `CURSOR_NONE` stands for a duplicate whose original
   * cursor is no longer stored.
   */
  readonly cursors: readonly number[] | null;
  /** Set if nothing was appended, because the store cannot tell whether the items are duplicates. */
  readonly is_forgotten?: true;
}

/** Appends the items of an ADD to their queue. `body_offset` is the offset of the Add request in the value of the instance. */
export function applyAdd(
  machine: Machine,
  group: GroupState,
  instance: number,
  body_offset: number,
  command: AddCommand,
): AddResult {
  // The proposer parsed the same bytes. A failure here means that the releases disagree, and it stops the replica.
  const request = scanAddRequest(command.body);
  // Only the proposer checks that the queue is configured, because configurations may differ between replicas.
  const queue = machine.queueIn(group, request.queue_id);
  const before = group.last_cursor;
  const bytes_before = queue.added_bytes;
  const view = viewOf(command.body);
  const { items: ranges } = request;
  const append = (position: number): void => {
    const start = ranges.startOf(position);
    const end = ranges.endOf(position);
    const { appended } = queue.ledger;
    const cursor = group.last_cursor + 1;
    const checksum = itemChecksum(view, start, end);
    queue.index.append(cursor, instance, body_offset + start, end - start, checksum, appended);
    appended.add(cursor, checksum);
    queue.added_items += 1;
    queue.added_bytes += end - start;
    group.last_cursor = cursor;
  };
  let cursors: readonly number[] | null = null;
  if (command.sequenced) {
    const sequences = scanAddSequences(command.body);
    assert(sequences !== null, 'a sequenced ADD has sequence numbers');
    if (command.has_quota && group.features.sequences.isForgotten(queue.queue_id, sequences, queue.queue_id)) {
      for (let at = 0; at < ranges.length; at += 1) group.skipped.add(instance, body_offset + ranges.startOf(at));
      return { first_cursor: CURSOR_NONE, items: 0, item_bytes: 0, cursors: null, is_forgotten: true };
    }
    cursors = addSequenced(group, queue, instance, body_offset, { sequences, ...command }, ranges, append);
  } else if (command.released !== null) addReleased(group, instance, body_offset, command.released, ranges, append);
  else for (let position = 0; position < ranges.length; position += 1) append(position);
  const items = group.last_cursor - before;
  if (items > 0) group.features.audits.changed(queue);
  group.timeline.note(instance, command.timestamp_ms, command.body.length);
  machine.onAppended(request.queue_id);
  const first_cursor = cursors === null ? before + 1 : (cursors[0] ?? CURSOR_NONE);
  return { first_cursor, items, item_bytes: queue.added_bytes - bytes_before, cursors };
}

/** Appends the items that are not duplicates. Returns the cursor of each item, or null if there was no duplicate. */
function addSequenced(
  group: GroupState,
  { queue_id }: QueueState,
  instance: number,
  body_offset: number,
  { sequences, timestamp_ms, has_quota }: AddCommand & { readonly sequences: AddSequences },
  items: ItemRanges,
  append: (position: number) => void,
): readonly number[] | null {
  const appendRun = (position: number, count: number): number => {
    for (let i = 0; i < count; i += 1) append(position + i);
    return group.last_cursor + 1 - count;
  };
  const owner = has_quota ? queue_id : undefined;
  const taken = group.features.sequences.take(queue_id, sequences, timestamp_ms, appendRun, owner);
  if (taken.every(({ is_new }) => is_new)) return null;
  const cursors: number[] = [];
  for (const { items: count, cursor, is_new } of taken) {
    for (let i = 0; i < count; i += 1) {
      if (!is_new) group.skipped.add(instance, body_offset + items.startOf(cursors.length));
      cursors.push(cursor + i);
    }
  }
  return cursors;
}

/** Moves due items from the delayed state to their queue. Skips the items that an earlier ADD has already moved. */
function addReleased(
  group: GroupState,
  instance: number,
  body_offset: number,
  released: readonly number[],
  items: ItemRanges,
  append: (position: number) => void,
): void {
  assert(released.length === items.length, 'each released item has a number');
  for (let position = 0; position < items.length; position += 1) {
    if (group.features.delayed.take(released[position] ?? 0)) append(position);
    else group.skipped.add(instance, body_offset + items.startOf(position));
  }
}
