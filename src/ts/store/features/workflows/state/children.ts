/** What a partition knows about those of its messages that are children of workflows. */
import { assert } from '../../../../errors.js';
import {
  decode,
  encode,
  type ForwardedCommand,
  type ForwardingTarget,
  type MessageParent,
} from '../../../../protocol/messages.js';
import { CHILD_OUTCOMES, type ChildEnding, ChildState } from '../../../../protocol/queues/workflows.js';
import { ENTRY_BYTES, NumberMap } from '../../../queue/collections/number_map.js';
import { PositionSet } from '../../../queue/collections/position_set.js';
import { type Details, NO_DETAILS } from '../../../queue/tables/outcomes.js';
import { LOCATION, NO_RECORD, type Row, RowTable } from '../../../queue/tables/row_table.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { HAS_LEVEL_7_PARTS, numberOfPartition, type PartitionName, PEER_BYTES } from './spawned.js';

/** The key is the child's id. `sender` is the `numberOfPartition` of its parent, and `number` that of its send. */
const CHILD = {
  sender: 'time_ms',
  number: 'key_hash',
  group_id: 'attempts',
  /** A sum of `ChildFlag`s. */
  flags: 'offset',
  /** 1 if the child has no outcome while it is a dead letter. */
  waits_if_dead: 'length',
  /** One of `ChildAbort`. */
  abort: 'checksum',
} as const;

const STOPPED_CHILD = {
  ...CHILD,
  /** When the child moved to the dead-letter queue, or 0. */
  forwarded_ms: 'lane',
  /** For a replaced child that waits for its own children: its key in `Spawned.parents`. Otherwise 0. */
  as_parent: 'id',
} as const;

/** The bits of a child's `flags`. All but the first need feature level 8. */
export const ChildFlag = {
  /** The parent gets the child's result and reason. */
  shares_details: 1,
  /** A refusal is the child's outcome, although it has `waits_if_dead`. */
  fails_if_refused: 2,
  /** The child is replaced only until its parent has undone some steps, so an ack counts as usual. */
  keeps_ack: 4,
  /** The child is a dead letter because its handler has refused it. */
  is_refused: 8,
  /** The child or one of its descendants has begun a step with an undo. */
  had_undo: 16,
  /** From level 9: the child has ended after a final step had begun. */
  is_final: 32,
} as const;

/** The flags that a notice passes on. */
const REPORTED_FLAGS = ChildFlag.is_refused | ChildFlag.had_undo | ChildFlag.is_final;
/** The bits of a notice's `outcome` that lie below those flags. */
export const OUTCOME_BITS = 7;

/**
 * The record, if there is one, is the child's result or reason. `outcome` is an index of `CHILD_OUTCOMES`, plus the
 * child's `REPORTED_FLAGS`.
 */
const NOTICE = {
  id: 'id',
  number: 'key_hash',
  outcome: 'attempts',
  note: 'time_ms',
  state: 'lane',
  ...LOCATION,
} as const;

/** Why a child must not do its work. The value of a child only rises, and is `none` below feature level 7. */
export const ChildAbort = {
  none: 0,
  parent_aborted: 1,
  /** A redrive has replaced the child, and the parent waits for its clean-up. */
  replaced: 2,
  /** The parent has stopped waiting for the replaced child, so it is too late for a clean-up. */
  forced: 3,
} as const;

/** A message that is a child. */
export type Child = Row<typeof CHILD>;
/** A row of `Children.stopped`. */
export type StoppedChild = Row<typeof STOPPED_CHILD>;

/** A partition whose children are here. */
export interface ChildSender extends Readonly<ForwardingTarget> {
  /** The outcomes that it has yet to learn, oldest first. */
  readonly notices: RowTable<typeof NOTICE>;
  /** The id of each of its children whose end it has yet to learn, by the child's number. No snapshot has it. */
  readonly ids: NumberMap;
}

/** The children in a partition, from their arrival until their parents know that they have ended. */
export class Children {
  readonly unfinished = new RowTable(CHILD);
  /** From level 7: the dead children, and the replaced ones whose own children have yet to end. */
  readonly stopped = new RowTable(STOPPED_CHILD);
  /** The ids of the children in the dead-letter queue that have no outcome yet. No snapshot has them. */
  readonly awaited_elsewhere = new PositionSet();
  /** By `numberOfPartition`. Each has a child here. */
  readonly senders = new Map<number, ChildSender>();
  #last_notice = 0;

  /** The size with which this state counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    let bytes = this.unfinished.state_bytes + this.stopped.state_bytes;
    for (const { notices, ids } of this.senders.values())
      bytes += PEER_BYTES + notices.state_bytes + ids.size * ENTRY_BYTES;
    return bytes;
  }

  /** The number of notices that there have ever been. */
  get ended_count(): number {
    return this.#last_notice;
  }

  from(partition: PartitionName): ChildSender | undefined {
    return this.senders.get(numberOfPartition(partition));
  }

  /** A child that is unfinished or stopped. */
  get(id: number): Child | undefined {
    return this.unfinished.get(id) ?? this.stopped.get(id);
  }

  /** Whether a child is a dead letter, here or in the dead-letter queue. */
  isDead(id: number): boolean {
    return this.stopped.get(id)?.as_parent === 0;
  }

  /** Whether the result of a message in a group will go to a parent. */
  reportsResult(id: number, group_id: number): boolean {
    const child = this.get(id);
    return child?.group_id === group_id && (child.flags & ChildFlag.shares_details) !== 0;
  }

  /** Registers a stored message as a child. If a restore has repeated its send, the first copy remains the child. */
  add(id: number, number: number, parent: MessageParent): void {
    const { ids } = this.from(parent) ?? this.#addSender(parent);
    if (ids.get(number) !== 0) return;
    ids.set(number, id);
    const sender = numberOfPartition(parent);
    const flags = Number(parent.shares_details) + (parent.fails_if_refused ? ChildFlag.fails_if_refused : 0);
    const group_id = parent.child_group_id;
    const waits_if_dead = Number(parent.waits_if_dead);
    this.unfinished.put({ key: id, sender, number, group_id, flags, waits_if_dead, abort: ChildAbort.none });
  }

  /** Stores a child as stopped. */
  stop(child: StoppedChild): void {
    this.#remove(child.key);
    this.stopped.put(child);
    if (isAwaitedElsewhere(child)) this.awaited_elsewhere.add(child.key);
  }

  /** Stores a child as unfinished. */
  resume(child: Child): void {
    this.#remove(child.key);
    this.unfinished.put({ ...child, flags: child.flags & ~ChildFlag.is_refused });
  }

  /** Replaces a child with the notice of its outcome. */
  end(child: Child, ending: ChildEnding, details: Details): void {
    this.#remove(child.key);
    this.report(child, ChildState.ended, ending, details);
  }

  /** Adds a notice with a `ChildState`, unless the parent has been told of the child's end. */
  report(child: Child, state: number, ending: ChildEnding = 'dead_lettered', details = NO_DETAILS): void {
    const { key: id, sender, number, flags, abort } = child;
    if (abort === ChildAbort.forced) return;
    const { note, location } = flags & ChildFlag.shares_details ? details : NO_DETAILS;
    const { instance, offset, length, checksum } = location ?? NO_RECORD;
    const outcome = CHILD_OUTCOMES.indexOf(ending) + (flags & REPORTED_FLAGS);
    this.#last_notice += 1;
    this.#sender(sender).notices.put({
      key: this.#last_notice,
      id,
      number,
      outcome,
      note,
      state,
      instance,
      offset,
      length,
      checksum,
    });
  }

  /** Removes the notices that their target has stored, and returns their count. */
  removeNotices({ target, through }: ForwardedCommand): number {
    const sender = target && this.from(target);
    if (sender === undefined) return 0;
    const { notices, ids } = sender;
    const before = notices.count;
    for (const { number, state } of notices.range(0, through + 1)) if (state === ChildState.ended) ids.set(number, 0);
    notices.refs.removeBefore(through + 1);
    if (ids.size === 0) this.senders.delete(numberOfPartition(sender));
    return before - notices.count;
  }

  /** Writes `last notice u64 | senders u32 | senders x (ForwardingTarget, notices)`, `unfinished` and any `stopped`. */
  encode(writer: SectionWriter): void {
    writer.reserve(12);
    writer.u64(this.#last_notice).u32(this.senders.size + (this.stopped.count > 0 ? HAS_LEVEL_7_PARTS : 0));
    for (const { queue_uid, queue, partition, notices } of this.senders.values()) {
      notices.encode(writer.sized(encode('ForwardingTarget', { queue_uid, queue, partition })));
    }
    this.unfinished.encode(writer);
    if (this.stopped.count > 0) this.stopped.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.#last_notice = reader.u64();
    const senders = reader.u32();
    for (let left = senders % HAS_LEVEL_7_PARTS; left > 0; left -= 1) {
      const { notices, ids } = this.#addSender(decode('ForwardingTarget', reader.sized()));
      notices.decode(reader);
      for (const { number, id } of notices.range(0)) ids.set(number, id);
    }
    this.unfinished.decode(reader);
    if (senders >= HAS_LEVEL_7_PARTS) this.stopped.decode(reader);
    for (const table of [this.unfinished, this.stopped]) {
      for (const { key, sender, number, abort } of table.range(0))
        if (abort !== ChildAbort.forced) this.#sender(sender).ids.set(number, key);
    }
    for (const child of this.stopped.range(0)) if (isAwaitedElsewhere(child)) this.awaited_elsewhere.add(child.key);
  }

  #remove(id: number): void {
    this.unfinished.remove(id);
    this.stopped.remove(id);
    this.awaited_elsewhere.delete(id);
  }

  #sender(number: number): ChildSender {
    const sender = this.senders.get(number);
    assert(sender !== undefined, 'an unfinished child has a sender');
    return sender;
  }

  #addSender({ queue_uid, queue, partition }: ForwardingTarget): ChildSender {
    const sender = { queue_uid, queue, partition, notices: new RowTable(NOTICE), ids: new NumberMap() };
    this.senders.set(numberOfPartition(sender), sender);
    return sender;
  }
}

function isAwaitedElsewhere({ waits_if_dead, forwarded_ms, abort }: StoppedChild): boolean {
  return waits_if_dead === 1 && forwarded_ms > 0 && abort < ChildAbort.replaced;
}
