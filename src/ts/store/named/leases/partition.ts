import { assert } from '../../../errors.js';
import {
  decode,
  encode,
  type PartitionConfig,
  type QueueEntry,
  type QueueSettings,
} from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import { settingsOf } from '../../../protocol/queues/settings.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { DedupWindow } from './dedup_window.js';
import { DelayedMessages } from './delayed_messages.js';
import { LeaseGroup, type MessageSource } from './lease_group.js';
import { STATE_WEIGHTS, STEP_MESSAGES_MAX } from './limits.js';
import { type MessageRef, movedRef, REF_BYTES } from './message_ref.js';
import { MessageTable, type Relocatable, TableId } from './message_table.js';

/** A collection of references, with the numbers by which a CARRY command names it. */
export interface NamedTable {
  readonly table: number;
  /** 0 for the partition's own tables. */
  readonly group_id: number;
  readonly refs: Relocatable;
}

/** The replicated state of one partition of a named queue, or of one queue of a pub that has lease groups. */
export class Partition implements MessageSource {
  /** The partition's number in its store. */
  readonly queue_id: number;
  /** The position of the partition among those of its queue. */
  readonly index: number;
  /** The queue as of the last install, with only the first of its partitions. */
  queue: QueueEntry;
  settings: QueueSettings;
  readonly messages = new MessageTable();
  readonly delayed = new DelayedMessages();
  readonly dedup = new DedupWindow();
  /** By id, in the order of the catalog. */
  readonly groups = new Map<number, LeaseGroup>();
  /** For each group that forwards its dead letters to this partition, the highest sequence number that it has sent. */
  readonly sources = new Map<string, number>();
  /** For a pub: the items up to this cursor were there before a first group that started at the latest. */
  copied_after = 0;
  /** For a pub: all items up to this cursor have been copied into the partition or skipped. */
  copied_through = 0;
  /** The number of messages ever stored. */
  sent = 0;
  /** The number of messages that expired while the queue had no group. */
  expired = 0;
  #last_position = 0;
  /** The `history_end` while the queue has no group: its last groups had settled all messages before this position. */
  #groupless_history_end = 0;

  constructor(queue_id: number, { queue, index }: PartitionConfig) {
    assert(queue !== undefined, 'the configuration of a partition has its queue');
    this.queue_id = queue_id;
    this.index = index;
    this.queue = queue;
    this.settings = settingsOf(queue);
    this.configure(queue);
  }

  /** The size with which the partition counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    const { partition, dedup_id } = STATE_WEIGHTS;
    let bytes = partition + (this.messages.count + this.delayed.table.count) * REF_BYTES;
    for (const group of this.groups.values()) bytes += group.state_bytes;
    return bytes + (this.dedup.count + this.sources.size) * dedup_id;
  }

  /** The size that counts against `max_bytes`: delayed messages, and those that the slowest group has not settled. */
  get unconsumed_bytes(): number {
    let bytes = this.groups.size === 0 ? this.messages.sumFrom(this.history_end).bytes : 0;
    for (const { ledger } of this.groups.values()) bytes = Math.max(bytes, ledger.open_bytes);
    return bytes + this.delayed.table.sum.bytes;
  }

  /** The messages before this position are history: every group has taken them. */
  get history_end(): number {
    let end = this.groups.size === 0 ? this.#groupless_history_end : Number.POSITIVE_INFINITY;
    for (const { next_position } of this.groups.values()) end = Math.min(end, next_position);
    return end;
  }

  /** A position that is higher than all positions so far. */
  get end_position(): number {
    return this.#last_position + 1;
  }

  newPosition(): number {
    this.#last_position += 1;
    return this.#last_position;
  }

  /** Continues the positions, and so the message ids, after a higher one. */
  skipPositions(through: number): void {
    this.#last_position = through;
  }

  /** Returns a group. Throws QueueError if it has been deleted or has not been installed yet. */
  group(group_id: number): LeaseGroup {
    const group = this.groups.get(group_id);
    if (group !== undefined) return group;
    const { name, last_group_id } = this.queue;
    if (group_id > last_group_id) throw new QueueError('unavailable', `a group of queue "${name}" is being created`);
    throw new QueueError('group_not_found', `the group of queue "${name}" has been deleted`);
  }

  /** Adopts a version of the queue: updates the settings, and creates and deletes groups. */
  configure(queue: QueueEntry): void {
    this.queue = queue;
    this.settings = settingsOf(queue);
    const earlier = new Map(this.groups);
    if (queue.groups.length === 0 && earlier.size > 0) {
      this.#groupless_history_end = Math.min(...Array.from(earlier.values(), (group) => group.settledBefore()));
    }
    this.groups.clear();
    for (const entry of queue.groups) {
      const settings = settingsOf(queue, entry);
      let group = earlier.get(entry.group_id);
      if (group === undefined) {
        group = new LeaseGroup(this, entry, settings);
        if (entry.starts_at_latest) group.next_position = this.end_position;
        else group.ledger.entered.merge(this.messages.sum);
      }
      group.entry = entry;
      group.settings = settings;
      this.groups.set(entry.group_id, group);
    }
  }

  /** Appends a message to the backlog of every group. */
  makeReady(ref: MessageRef): void {
    this.messages.append(ref);
    for (const { ledger } of this.groups.values()) ledger.entered.add(ref);
  }

  /** Makes some of the delayed messages that are due ready, in the order of their due times. */
  releaseDue(wall_ms: number): void {
    for (let left = STEP_MESSAGES_MAX; left > 0; left -= 1) {
      const ref = this.delayed.takeDue(wall_ms);
      if (ref === undefined) return;
      this.makeReady(movedRef(ref, this.newPosition(), wall_ms));
    }
  }

  /** Discards a group's messages, and returns their number. Delayed messages stay if another group needs them. */
  purge(group: LeaseGroup): number {
    const delayed = this.groups.size === 1 ? this.delayed.table.sum : null;
    if (delayed === null) return group.purge();
    group.ledger.entered.merge(delayed);
    group.ledger.settleAll(delayed, 'discarded');
    this.delayed.clear();
    return delayed.count + group.purge();
  }

  /** Removes a message for all groups, also from the history. Returns false if the partition does not have it. */
  cancel(id: number): boolean {
    const [delayed] = this.delayed.table.withId(id);
    const [shared] = this.messages.withId(id);
    let is_found = delayed !== undefined || shared !== undefined;
    for (const group of this.groups.values()) {
      if (delayed !== undefined) {
        group.ledger.entered.add(delayed);
        group.ledger.settle(delayed, 'discarded');
      }
      if (group.cancel(id, shared)) is_found = true;
    }
    if (delayed !== undefined) this.delayed.remove(delayed.position);
    if (shared !== undefined) this.messages.remove(shared.position);
    return is_found;
  }

  /** Every collection that refers to records in the log. */
  *tables(): Generator<NamedTable> {
    yield { table: TableId.MESSAGES, group_id: 0, refs: this.messages };
    yield { table: TableId.DELAYED, group_id: 0, refs: this.delayed.table };
    for (const [group_id, { unsettled, redriven, dead, reasons }] of this.groups) {
      yield { table: TableId.UNSETTLED, group_id, refs: unsettled };
      yield { table: TableId.REDRIVEN, group_id, refs: redriven };
      yield { table: TableId.DEAD, group_id, refs: dead };
      yield { table: TableId.REASONS, group_id, refs: reasons };
    }
  }

  /**
   * Writes `queue_id i32 | PartitionConfig | last position, copied_through, sent, expired, end of the history without
   * groups, copied_after: 6 x u64 | sources u32 | sources x (name, sequence u64)`, and then the messages, the delayed
   * messages, the `dedup_id`s and each group.
   */
  encode(writer: SectionWriter): void {
    writer.reserve(4);
    writer.i32(this.queue_id).sized(encode('PartitionConfig', { queue: this.queue, index: this.index }));
    writer.reserve(52);
    writer.u64(this.#last_position).u64(this.copied_through).u64(this.sent).u64(this.expired);
    writer.u64(this.#groupless_history_end).u64(this.copied_after).u32(this.sources.size);
    for (const [name, sequence] of this.sources) {
      writer.sized(Buffer.from(name)).reserve(8);
      writer.u64(sequence);
    }
    for (const part of [this.messages, this.delayed.table, this.dedup, ...this.groups.values()]) part.encode(writer);
  }

  /** Throws LOG_CORRUPT. */
  static decode(reader: SectionReader): Partition {
    const partition = new Partition(reader.i32(), decode('PartitionConfig', reader.sized()));
    partition.#last_position = reader.u64();
    partition.copied_through = reader.u64();
    partition.sent = reader.u64();
    partition.expired = reader.u64();
    partition.#groupless_history_end = reader.u64();
    partition.copied_after = reader.u64();
    for (let left = reader.u32(); left > 0; left -= 1) {
      partition.sources.set(Buffer.from(reader.sized()).toString(), reader.u64());
    }
    const { messages, delayed, dedup, groups } = partition;
    for (const part of [messages, delayed, dedup, ...groups.values()]) part.decode(reader);
    return partition;
  }
}
