/**
 * The replicated state of a store: for each queue the index of its items and the acknowledged cursors. Every replica
 * applies the same commands in the same order, so nothing here may depend on a clock, on configuration or on chance.
 *
 * Invariant: within a Paxos group items are numbered from 1 in the order of the log; that number is the item's cursor.
 */
import { assert, PhxError } from '../../errors.js';
import type { Command, StateMachine } from '../../paxos/replicated_log.js';
import { type ItemRanges, scanAddRequest } from '../../protocol/add_request.js';
import { scanAddSequences } from '../../protocol/add_sequences.js';
import { DeadLetters } from '../dead_letters/dead_letters.js';
import type { GroupLetters } from '../dead_letters/state.js';
import { LeftOut } from '../dedup/duplicates.js';
import { GroupSequences } from '../dedup/state.js';
import { Delayed, type DelayResult } from '../delayed/delayed.js';
import type { GroupDelayed } from '../delayed/state.js';
import { Fences, type GroupFences } from '../fences/state.js';
import { CURSOR_NONE, QueueCursors } from '../queue/cursors.js';
import { Chain } from '../queue/digest.js';
import { itemChecksum, viewOf } from '../queue/item_checksum.js';
import { QueueIndex } from '../queue/queue_index.js';
import { Audits } from '../reconciliation/audits.js';
import { QueueLedger } from '../reconciliation/queue_ledger.js';
import { chainBefore } from '../reconciliation/section.js';
import type { ReplayCommand } from '../replay/command.js';
import { type GroupReplays, Replays } from '../replay/state.js';
import { Timeline } from '../retention/timeline.js';
import { type AddCommand, CommandKind, type CursorsCommand, decodeCommand } from './command.js';
import { visitLoggedItems } from './logged_items.js';
import {
  decodeRetention,
  decodeSnapshot,
  encodeRetention,
  encodeSnapshot,
  firstItem,
  type GroupRetention,
} from './snapshot.js';

/** What applying an ADD gives to its proposer. */
export interface AddResult {
  /** Cursor of the first item; the others follow without a gap, unless `cursors` says where they are. */
  readonly first_cursor: number;
  /** That were added, and their bytes. */
  readonly items: number;
  readonly item_bytes: number;
  /** The cursor of each item, if some were there already; `cursor_none`: it is not known any more where. */
  readonly cursors: readonly number[] | null;
}

/** One queue. */
export interface QueueState {
  readonly queue_id: number;
  readonly group: number;
  readonly index: QueueIndex;
  readonly cursors: QueueCursors;
  /** What went in and came out. */
  readonly ledger: QueueLedger;
  /** Items and bytes of items ever added. */
  added_items: number;
  added_bytes: number;
}

/** A queue, and the chain of its items as they are found again. */
interface ReindexedQueue {
  readonly queue: QueueState;
  readonly chain: Chain;
}

/** The state that takes the place of a Paxos group's, once its items were found again. */
interface Reindexing extends GroupRetention {
  readonly queues: ReadonlyMap<number, ReindexedQueue>;
  readonly last_cursor: number;
  readonly last_audit: number;
  readonly replays: GroupReplays;
  readonly sequences: GroupSequences;
  readonly letters: GroupLetters;
  readonly fences: GroupFences;
  readonly delayed: GroupDelayed;
  /** Cursor of the next item of the log, or null before the first item that is kept. */
  next_cursor: number | null;
}

/** Paxos group that a queue belongs to. */
export function groupOfQueue(queue_id: number, groups: number): number {
  return queue_id % groups;
}

/** See the head of this file. */
export class StoreStateMachine implements StateMachine {
  /** Hears of each queue that got items, once they are in its index; must not fail. For who waits for them. */
  onAppended: (queue_id: number) => void = () => undefined;
  readonly audits: Audits;
  readonly replays: Replays;
  readonly dead_letters: DeadLetters;
  readonly fences: Fences;
  readonly delayed: Delayed;
  readonly #groups: number;
  readonly #queues = new Map<number, QueueState>();
  /** Per Paxos group, the cursor of its newest item. */
  readonly #last_cursors: number[];
  readonly #queues_of_group: QueueState[][];
  readonly #timelines: Timeline[];
  /** Of each Paxos group. */
  readonly #sequences: GroupSequences[];
  readonly #left_out: LeftOut[];
  readonly #reindexing = new Map<number, Reindexing>();

  constructor(groups: number) {
    this.#groups = groups;
    this.audits = new Audits(groups);
    this.replays = new Replays(groups);
    this.dead_letters = new DeadLetters(groups);
    this.fences = new Fences(groups);
    this.delayed = new Delayed(groups);
    this.#queues_of_group = Array.from({ length: groups }, () => []);
    this.#timelines = Array.from({ length: groups }, () => new Timeline());
    this.#sequences = Array.from({ length: groups }, () => new GroupSequences());
    this.#left_out = Array.from({ length: groups }, () => new LeftOut());
    this.#last_cursors = new Array<number>(groups).fill(0);
  }

  /** Applies the commands of one instance. The result of an ADD is an `AddResult`, of a DELAY a `DelayResult`; others have none. */
  apply(group: number, instance: number, commands: readonly Command[]): readonly (AddResult | DelayResult | null)[] {
    return commands.map((command) => this.#applyOne(group, instance, command));
  }

  snapshot(group: number): Uint8Array[] {
    return [
      encodeSnapshot(
        this.#queuesOfGroup(group),
        this.lastCursor(group),
        this.audits.last(group),
        this.replays.of(group),
        this.sequences(group),
        this.dead_letters.of(group),
        this.fences.of(group),
        this.delayed.of(group),
      ),
    ];
  }

  retention(group: number): Uint8Array[] {
    const left_out = this.#leftOut(group);
    left_out.trim(this.firstNeeded(group));
    return [encodeRetention(this.#queuesOfGroup(group), this.audits.last(group), left_out)];
  }

  firstNeeded(group: number): number {
    return firstItem(this.#queuesOfGroup(group))?.instance ?? Number.POSITIVE_INFINITY;
  }

  restore(group: number, snapshot: Uint8Array, retention: Uint8Array): void {
    const { last_cursor, queues, reconciliation, replays, sequences, letters, delayed, fences } =
      decodeSnapshot(snapshot);
    const { first, first_cursors, chains, left_out } = decodeRetention(retention);
    const found = new Map<number, ReindexedQueue>();
    for (const { queue_id, added_items, added_bytes, last_cursor: newest, cursors } of queues) {
      const oldest = first_cursors.get(queue_id);
      const queue = this.#newQueue(group, queue_id, new QueueIndex(oldest === undefined ? newest : oldest - 1));
      queue.added_items = added_items;
      queue.added_bytes = added_bytes;
      for (const [consumer_group, prev] of cursors) queue.cursors.applyPrev(consumer_group, prev);
      const ledger = reconciliation.queues.get(queue_id);
      queue.ledger.restore(
        ledger ?? { since: 0, since_items: 0, appended: { items: added_items, a: 0, b: 0 }, marks: [] },
      );
      found.set(queue_id, { queue, chain: new Chain(chainBefore(chains, queue_id)) });
    }
    const { last_audit } = reconciliation;
    this.#timelines[group] = new Timeline();
    this.#reindexing.set(group, {
      first,
      first_cursors,
      chains,
      left_out,
      next_cursor: null,
      replays,
      sequences,
      letters,
      fences,
      delayed,
      queues: found,
      last_cursor,
      last_audit,
    });
  }

  reindex(group: number, instance: number, commands: readonly Command[]): void {
    const reindexing = this.#reindexing.get(group);
    assert(reindexing !== undefined, 'a group is reindexed after it was restored');
    const { first, first_cursors, queues, left_out } = reindexing;
    if (first === null || instance < first.instance) return;
    let cursor = reindexing.next_cursor ?? first.cursor;
    if (reindexing.next_cursor === null) {
      // Items of its instance that come before the first one kept have lower cursors.
      visitLoggedItems(commands, ({ offset }) => {
        if (offset < first.offset && !left_out.has(instance, offset)) cursor -= 1;
      });
    }
    visitLoggedItems(commands, ({ queue_id, offset, item_bytes, checksum, timestamp_ms }) => {
      if (left_out.has(instance, offset)) return;
      this.timeline(group).note(instance, timestamp_ms, item_bytes);
      const oldest = first_cursors.get(queue_id) ?? Number.POSITIVE_INFINITY;
      if (cursor >= oldest) {
        const found = queues.get(queue_id);
        if (found === undefined) throw new PhxError('LOG_CORRUPT', `a checkpoint keeps items of no queue ${queue_id}`);
        const { queue, chain } = found;
        if (queue.ledger.beginsBehind(cursor)) chain.set({ items: queue.ledger.since_items, a: 0, b: 0 });
        queue.index.append(cursor, instance, offset, item_bytes, checksum, chain);
        chain.add(cursor, checksum);
      }
      cursor += 1;
    });
    reindexing.next_cursor = cursor;
  }

  restored(group: number): void {
    const reindexing = this.#reindexing.get(group);
    assert(reindexing !== undefined, 'a group has its state back after it was restored');
    this.#reindexing.delete(group);
    const { first, next_cursor, last_cursor, last_audit, replays, queues, sequences, left_out } = reindexing;
    if (first !== null && next_cursor !== last_cursor + 1) {
      throw new PhxError('LOG_CORRUPT', `group ${group}: the log does not hold the items that its checkpoint counted`);
    }
    for (const { queue_id } of this.#queuesOfGroup(group).splice(0)) this.#queues.delete(queue_id);
    for (const { queue } of queues.values()) {
      queue.ledger.restored();
      this.#include(queue);
    }
    this.#last_cursors[group] = last_cursor;
    this.audits.restore(group, last_audit);
    this.replays.restore(group, replays);
    this.#sequences[group] = sequences;
    this.dead_letters.restore(group, reindexing.letters);
    this.fences.restore(group, reindexing.fences);
    this.delayed.restore(group, reindexing.delayed);
    this.#left_out[group] = left_out;
  }

  /** State of a queue; undefined if no command ever named it. */
  queue(queue_id: number): QueueState | undefined {
    return this.#queues.get(queue_id);
  }

  /** State of a queue, made if missing. An empty one does not differ from a missing one. */
  ensureQueue(queue_id: number): QueueState {
    let queue = this.#queues.get(queue_id);
    if (queue === undefined) {
      const group = groupOfQueue(queue_id, this.#groups);
      queue = this.#newQueue(group, queue_id, new QueueIndex());
      this.#include(queue);
    }
    return queue;
  }

  /** All queues that a command or a Get named. */
  queues(): Iterable<QueueState> {
    return this.#queues.values();
  }

  /** When what was added to a Paxos group, as far as its log here tells. */
  timeline(group: number): Timeline {
    const timeline = this.#timelines[group];
    assert(timeline !== undefined, 'the group exists');
    return timeline;
  }

  /** What producers with sequences sent to a Paxos group lately. */
  sequences(group: number): GroupSequences {
    const sequences = this.#sequences[group];
    assert(sequences !== undefined, 'the group exists');
    return sequences;
  }

  /** Cursor of the newest item of a Paxos group, 0 if none. */
  lastCursor(group: number): number {
    return this.#last_cursors[group] ?? 0;
  }

  #applyOne(group: number, instance: number, { bytes, offset }: Command): AddResult | DelayResult | null {
    const command = decodeCommand(bytes);
    switch (command.kind) {
      case CommandKind.add:
        return this.#add(group, instance, offset, command);
      case CommandKind.cursors:
        return this.#raiseCursors(group, command);
      case CommandKind.audit:
        this.audits.apply(group, instance, command, this.#queuesOfGroup(group));
        return null;
      case CommandKind.replay:
        return this.#replay(group, command);
      case CommandKind.bury:
      case CommandKind.drop:
        this.dead_letters.apply(group, command);
        return null;
      case CommandKind.fence:
        this.fences.apply(group, command);
        return null;
      case CommandKind.delay:
        this.#queueOf(group, command.queue_id);
        return this.delayed.apply(group, command, this.sequences(group));
    }
  }

  #replay(group: number, { identity, entries }: ReplayCommand): null {
    const replays = this.replays.of(group);
    for (const { queue_id, consumer_group, target, through, epoch, point } of entries) {
      assert(target <= this.lastCursor(group), 'a replay begins within what is there');
      const { cursors, ledger, added_items } = this.#queueOf(group, queue_id);
      // Nothing to deliver again, and a checkpoint would not hold it.
      if (added_items === 0) continue;
      cursors.replay(consumer_group, target);
      if (epoch > 0 && this.audits.last(group) > 0) ledger.group(consumer_group).replay(epoch, target, point);
      replays.record({ queue_id, consumer_group, target, through });
    }
    if (identity !== '') replays.identities.add(identity);
    return null;
  }

  #add(group: number, instance: number, offset: number, command: AddCommand): AddResult {
    // The proposer scanned these very bytes before: if they do not parse here, programs differ, and the replica stops.
    const request = scanAddRequest(command.body);
    // Whether the queue is configured was the proposer's business: configurations may differ between replicas.
    const queue = this.#queueOf(group, request.queue_id);
    const before = this.lastCursor(group);
    const bytes_before = queue.added_bytes;
    const view = viewOf(command.body);
    const { items: ranges } = request;
    const body_offset = offset + command.body_offset;
    const append = (position: number): void => {
      this.#append(queue, instance, body_offset, view, ranges.startOf(position), ranges.endOf(position));
    };
    let cursors: readonly number[] | null = null;
    if (command.sequenced) cursors = this.#addSequenced(queue, instance, offset, command, ranges, append);
    else if (command.released !== null) this.#release(queue, instance, offset, command, ranges, append);
    else for (let position = 0; position < ranges.length; position += 1) append(position);
    const items = this.lastCursor(group) - before;
    if (items > 0) this.audits.changed(queue);
    this.timeline(group).note(instance, command.timestamp_ms, command.body.length);
    this.onAppended(request.queue_id);
    const first_cursor = cursors === null ? before + 1 : (cursors[0] ?? CURSOR_NONE);
    return { first_cursor, items, item_bytes: queue.added_bytes - bytes_before, cursors };
  }

  /** Adds the items that are not there yet. Returns where they are, or null if all were added. */
  #addSequenced(
    queue: QueueState,
    instance: number,
    offset: number,
    command: AddCommand,
    items: ItemRanges,
    append: (position: number) => void,
  ): readonly number[] | null {
    const { body, body_offset, timestamp_ms } = command;
    const sequences = scanAddSequences(body);
    assert(sequences !== null, 'a sequenced ADD has sequences');
    const taken = this.sequences(queue.group).take(queue.queue_id, sequences, timestamp_ms, (position, count) => {
      for (let i = 0; i < count; i += 1) append(position + i);
      return this.lastCursor(queue.group) + 1 - count;
    });
    if (taken.every(({ is_new }) => is_new)) return null;
    const cursors: number[] = [];
    for (const { items: count, cursor, is_new } of taken) {
      for (let i = 0; i < count; i += 1) {
        const start = items.startOf(cursors.length);
        if (!is_new) this.#leftOut(queue.group).add(instance, offset + body_offset + start);
        cursors.push(cursor + i);
      }
    }
    return cursors;
  }

  /** Adds the items that are still kept aside, and takes them out there. */
  #release(
    { group }: QueueState,
    instance: number,
    offset: number,
    { released, body_offset }: AddCommand,
    items: ItemRanges,
    append: (position: number) => void,
  ): void {
    assert(released?.length === items.length, 'each item that was kept aside has a number');
    for (let position = 0; position < items.length; position += 1) {
      if (this.delayed.of(group).take(released[position] ?? 0)) append(position);
      else this.#leftOut(group).add(instance, offset + body_offset + items.startOf(position));
    }
  }

  /** Adds one item; `view` is of the body of its request, which lies at `body_offset` in the value. */
  #append(queue: QueueState, instance: number, body_offset: number, view: DataView, start: number, end: number): void {
    const { appended } = queue.ledger;
    const cursor = this.lastCursor(queue.group) + 1;
    const checksum = itemChecksum(view, start, end);
    queue.index.append(cursor, instance, body_offset + start, end - start, checksum, appended);
    appended.add(cursor, checksum);
    queue.added_items += 1;
    queue.added_bytes += end - start;
    this.#last_cursors[queue.group] = cursor;
  }

  #leftOut(group: number): LeftOut {
    const left_out = this.#left_out[group];
    assert(left_out !== undefined, 'the group exists');
    return left_out;
  }

  #queuesOfGroup(group: number): QueueState[] {
    const queues = this.#queues_of_group[group];
    assert(queues !== undefined, 'the group exists');
    return queues;
  }

  #newQueue(group: number, queue_id: number, index: QueueIndex): QueueState {
    const ledger = new QueueLedger(index, () => this.audits.last(group) > 0);
    return { queue_id, group, index, cursors: new QueueCursors(), ledger, added_items: 0, added_bytes: 0 };
  }

  #include(queue: QueueState): void {
    this.#queues.set(queue.queue_id, queue);
    this.#queuesOfGroup(queue.group).push(queue);
  }

  #raiseCursors(group: number, command: CursorsCommand): null {
    for (const { queue_id, consumer_group, prev, mark } of command.updates) {
      assert(prev <= this.lastCursor(group), 'nobody acknowledges an item that is not there');
      const { cursors, ledger } = this.#queueOf(group, queue_id);
      // Made before the group was sent back: it would undo that.
      if (mark !== undefined && mark.epoch > 0 && ledger.isStale(consumer_group, mark)) continue;
      const { replicated_prev: before } = cursors.of(consumer_group);
      cursors.applyPrev(consumer_group, prev);
      // What a checkpoint would not hold counts nowhere: before the first AUDIT, and where there is no cursor.
      if (mark === undefined || mark.epoch === 0 || prev === CURSOR_NONE || this.audits.last(group) === 0) continue;
      const account = ledger.group(consumer_group);
      const { unaccounted } = account.replicated.tallies;
      account.apply(mark);
      const missed = account.replicated.tallies.unaccounted - unaccounted;
      if (missed > 0) this.replays.of(group).leaveOut(queue_id, consumer_group, before, missed);
    }
    return null;
  }

  #queueOf(group: number, queue_id: number): QueueState {
    assert(groupOfQueue(queue_id, this.#groups) === group, `queue ${queue_id} does not belong to group ${group}`);
    return this.ensureQueue(queue_id);
  }
}
