/** What a partition knows about those of its messages that are children of workflows. */
import { assert } from '../../../../errors.js';
import {
  decode,
  encode,
  type ForwardedCommand,
  type ForwardingTarget,
  type MessageParent,
} from '../../../../protocol/messages.js';
import { CHILD_OUTCOMES, type ChildEnding } from '../../../../protocol/queues/workflows.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { ENTRY_BYTES, NumberMap } from '../leases/collections/number_map.js';
import { type Details, NO_DETAILS } from '../leases/outcomes.js';
import { LOCATION, NO_RECORD, type Row, RowTable } from '../leases/row_table.js';
import { numberOfPartition, type PartitionName, PEER_BYTES } from './spawned.js';

/** The key is the child's id. `sender` is the `numberOfPartition` of its parent, and `number` that of its send. */
const CHILD = { sender: 'time_ms', number: 'key_hash', group_id: 'attempts', shares_details: 'offset' } as const;
/** The record, if there is one, is the child's result or reason. `outcome` is an index of `CHILD_OUTCOMES`. */
const NOTICE = { id: 'id', number: 'key_hash', outcome: 'attempts', note: 'time_ms', ...LOCATION } as const;

/** A partition whose children are here. */
export interface ChildSender extends Readonly<ForwardingTarget> {
  /** The outcomes that it has yet to learn, oldest first. */
  readonly notices: RowTable<typeof NOTICE>;
  /** The id of each of its children that is unfinished or has a notice, by the child's number. No snapshot has it. */
  readonly ids: NumberMap;
}

/** The children in a partition, from their arrival until their parents know their outcomes. */
export class Children {
  readonly unfinished = new RowTable(CHILD);
  /** By `numberOfPartition`. Each has a child here. */
  readonly senders = new Map<number, ChildSender>();
  #last_notice = 0;

  /** The size with which this state counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    let bytes = this.unfinished.state_bytes;
    for (const { notices, ids } of this.senders.values())
      bytes += PEER_BYTES + notices.state_bytes + ids.size * ENTRY_BYTES;
    return bytes;
  }

  /** The number of children that have ever ended here. */
  get ended_count(): number {
    return this.#last_notice;
  }

  from(partition: PartitionName): ChildSender | undefined {
    return this.senders.get(numberOfPartition(partition));
  }

  /** Whether the result of a message in a group will go to a parent. */
  sharesResult(id: number, group_id: number): boolean {
    const child = this.unfinished.get(id);
    return child?.group_id === group_id && child.shares_details === 1;
  }

  /** Registers a stored message as a child. If a restore has repeated its send, the first copy remains the child. */
  add(id: number, number: number, parent: MessageParent): void {
    const { ids } = this.from(parent) ?? this.#addSender(parent);
    if (ids.get(number) !== 0) return;
    ids.set(number, id);
    const [sender, shares_details] = [numberOfPartition(parent), Number(parent.shares_details)];
    this.unfinished.put({ key: id, sender, number, group_id: parent.child_group_id, shares_details });
  }

  /** Replaces an unfinished child with the notice of its outcome. */
  end({ key: id, sender, number, shares_details }: Row<typeof CHILD>, ending: ChildEnding, details: Details): void {
    const { note, location } = shares_details === 1 ? details : NO_DETAILS;
    const { instance, offset, length, checksum } = location ?? NO_RECORD;
    const outcome = CHILD_OUTCOMES.indexOf(ending);
    this.unfinished.remove(id);
    this.#last_notice += 1;
    this.#sender(sender).notices.put({
      key: this.#last_notice,
      id,
      number,
      outcome,
      note,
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
    const before = ids.size;
    for (const { number } of notices.range(0, through + 1)) ids.set(number, 0);
    notices.refs.removeBefore(through + 1);
    if (ids.size === 0) this.senders.delete(numberOfPartition(sender));
    return before - ids.size;
  }

  /** Writes `last notice u64 | senders u32 | senders x (ForwardingTarget, notices)` and the unfinished children. */
  encode(writer: SectionWriter): void {
    writer.reserve(12);
    writer.u64(this.#last_notice).u32(this.senders.size);
    for (const { queue_uid, queue, partition, notices } of this.senders.values()) {
      notices.encode(writer.sized(encode('ForwardingTarget', { queue_uid, queue, partition })));
    }
    this.unfinished.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.#last_notice = reader.u64();
    for (let left = reader.u32(); left > 0; left -= 1) {
      const { notices, ids } = this.#addSender(decode('ForwardingTarget', reader.sized()));
      notices.decode(reader);
      for (const { number, id } of notices.range(0)) ids.set(number, id);
    }
    this.unfinished.decode(reader);
    for (const { key, sender, number } of this.unfinished.range(0)) this.#sender(sender).ids.set(number, key);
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
