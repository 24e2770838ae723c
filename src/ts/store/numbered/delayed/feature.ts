/**
 * This folder implements delayed delivery. A DELAY command stores items outside their queue. When they are due, the
 * master (releaser.ts) proposes an ADD that moves them into the queue, and only then do they get cursors.
 */
import { assert } from '../../../errors.js';
import type { Feature, GroupWith, Machine } from '../../host/state/feature.js';
import type { GroupSequences } from '../../shared/producer_sequences.js';
import { DELAY_FORMAT, type DelayCommand, type ItemToDelay } from './command.js';
import { GroupDelayed } from './state.js';

/** The cursor that deduplication records for a delayed item, which has no cursor yet. No real cursor is this high. */
const CURSOR_DELAYED = Number.MAX_SAFE_INTEGER;

/** The result that the proposer of a DELAY receives. */
export interface DelayResult {
  /** Number of items that the command stored. Duplicates are not counted here or in `kept_bytes`. */
  readonly kept_items: number;
  readonly kept_bytes: number;
  /** `kept_items` plus the items that were recognized as duplicates of earlier delayed items. */
  readonly known_items: number;
  /** Set if nothing was kept, because the store cannot tell whether the items are duplicates. */
  readonly is_forgotten?: true;
}

/** The states of other features that the command uses. */
export interface UsedStates {
  readonly sequences: GroupSequences;
}

/** Registers DELAY and the snapshot section "delayed". */
export const DELAY_FEATURE: Feature<{ delayed: GroupDelayed }, DelayCommand, UsedStates> = {
  level: 0,
  commands: [{ apply: applyDelay, ...DELAY_FORMAT }],
  sections: { delayed: ({ features }) => features.delayed.encode() },
  decode: (sections) => GroupDelayed.decode(sections.get('delayed')),
  restored({ id, features }, machine): void {
    if (features.delayed.count > 0) machine.onDelayed(id);
  },
};

function applyDelay(
  command: DelayCommand,
  group: GroupWith<{ delayed: GroupDelayed } & UsedStates>,
  machine: Machine,
): DelayResult {
  // `settled_below` is a promise that the producer will not send a lower sequence number to this queue again.
  const { queue_id, producer, settled_below, items, time_ms } = command;
  const { delayed, sequences } = group.features;
  machine.queueIn(group, queue_id);
  let kept_items = 0;
  let kept_bytes = 0;
  const keep = (item: ItemToDelay | undefined): number => {
    assert(item !== undefined, 'each sequence number has an item');
    delayed.keep(queue_id, item.due_ms, item.item);
    kept_items += 1;
    kept_bytes += item.item.length;
    return CURSOR_DELAYED;
  };
  let known_items = items.length;
  if (producer === null) for (const item of items) keep(item);
  else {
    const runs = items.map(({ sequence }) => ({ first: sequence, items: 1 }));
    const owner = command.has_quota ? queue_id : undefined;
    if (owner !== undefined && sequences.isForgotten(queue_id, { producer, runs }, owner)) {
      return { kept_items: 0, kept_bytes: 0, known_items: 0, is_forgotten: true };
    }
    const taken = sequences.take(queue_id, { producer, settled_below, runs }, time_ms, (at) => keep(items[at]), owner);
    known_items = taken.filter(({ cursor }) => cursor === CURSOR_DELAYED).length;
  }
  if (kept_items > 0) machine.onDelayed(group.id);
  return { kept_items, kept_bytes, known_items };
}
