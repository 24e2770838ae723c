import type { GroupEntry, QueueSettings } from '../../../protocol/messages.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import type { Delivery } from './delivery.js';
import { LeaseNumbers, LOST } from './lease_numbers.js';
import { Ledger, type Outcome } from './ledger.js';
import { STATE_WEIGHTS, STEP_MESSAGES_MAX, UNSETTLED_MAX } from './limits.js';
import { type MessageRef, MessageSum, movedRef, REF_BYTES, type RecordLocation } from './message_ref.js';
import { MessageTable } from './message_table.js';
import { Unsettled } from './unsettled.js';

/** The part of a partition that its groups use. */
export interface MessageSource {
  /** The messages that have become ready, in that order. */
  readonly messages: MessageTable;
  /** Returns a position that is higher than all earlier ones. */
  newPosition(): number;
}

/**
 * The progress of one consumer group through one partition. A message is first in the backlog, then unsettled, and
 * finally either gone or a dead letter. The backlog consists of the partition's messages from `next_position` on, and
 * of the group's redriven messages. grant.ts and settle.ts change the states of the unsettled messages.
 */
export class LeaseGroup {
  entry: GroupEntry;
  /** The queue's settings with the group's overrides. */
  settings: QueueSettings;
  /** The group has taken all of the partition's messages before this position. */
  next_position = 0;
  readonly unsettled = new Unsettled();
  readonly redriven = new MessageTable();
  readonly dead = new MessageTable();
  /** The last error of each dead letter, at the dead letter's position. It is missing if the last lease expired. */
  readonly reasons = new MessageTable();
  readonly leases = new LeaseNumbers();
  readonly ledger = new Ledger();
  readonly #source: MessageSource;

  constructor(source: MessageSource, entry: GroupEntry, settings: QueueSettings) {
    this.#source = source;
    this.entry = entry;
    this.settings = settings;
  }

  get backlog_count(): number {
    return this.ledger.open_count - this.unsettled.count;
  }

  /** The size with which the group counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    const refs = this.redriven.count + this.dead.count + this.reasons.count;
    const { group, unsettled, ended_lease } = STATE_WEIGHTS;
    return group + refs * REF_BYTES + this.unsettled.count * unsettled + this.leases.size * ended_lease;
  }

  /** By the Paxos group's clock: when the next lease or backoff ends, or Infinity if none is running. */
  get next_due_ms(): number {
    const { in_flight, backoff } = this.unsettled;
    const never = Number.POSITIVE_INFINITY;
    return Math.min(in_flight.first?.due_ms ?? never, backoff.first?.due_ms ?? never);
  }

  /** When the oldest message that is not settled became ready, or Infinity if there is none. */
  get oldest_ms(): number {
    const [taken] = this.unsettled.values();
    // After a replay, the backlog can be older than a redriven message that the group has already taken.
    return Math.min(taken?.time_ms ?? Number.POSITIVE_INFINITY, this.peek()?.time_ms ?? Number.POSITIVE_INFINITY);
  }

  /** The group has settled all of the partition's messages before this position. This scans the unsettled messages. */
  settledBefore(): number {
    let lowest = this.next_position;
    for (const { position } of this.unsettled.values()) lowest = Math.min(lowest, position);
    return lowest;
  }

  /** Whether `take` may be called. `has_space` is false once the Paxos group's state has reached its limit. */
  canTake(has_space: boolean): boolean {
    return has_space && this.backlog_count > 0 && this.unsettled.count < UNSETTLED_MAX;
  }

  /** An upper bound on the messages that can be leased now. */
  available(has_space: boolean): number {
    if (this.entry.paused) return 0;
    return this.unsettled.ready.size + (this.canTake(has_space) ? this.backlog_count : 0);
  }

  /** The first message of the backlog. */
  peek(): MessageRef | undefined {
    const shared = this.#source.messages.firstFrom(this.next_position);
    const own = this.redriven.first;
    return own !== undefined && (shared === undefined || own.position < shared.position) ? own : shared;
  }

  /** Makes the first message of the backlog unsettled. Returns undefined if that adds no delivery. */
  take(): Delivery | undefined {
    const ref = this.peek();
    if (ref === undefined) return undefined;
    this.#pass(ref);
    if (this.unsettled.get(ref.id) === undefined) return this.unsettled.add(ref);
    // The message was both redriven and replayed, and its other copy has yet to be settled.
    this.ledger.settle(ref, 'superseded');
    return undefined;
  }

  /** Ends the lease of a message, if it has one, without an ack. */
  endLease(delivery: Delivery, ending = LOST): void {
    if (delivery.lease !== 0) this.leases.end(delivery.lease, ending);
    delivery.lease = 0;
  }

  /** Removes an unsettled message. A lease that it still has counts as lost, unless the outcome is an ack. */
  settle(delivery: Delivery, outcome: Outcome): void {
    if (outcome === 'acknowledged') this.leases.acknowledge(delivery.lease);
    else this.endLease(delivery);
    this.unsettled.remove(delivery);
    this.ledger.settle(delivery, outcome);
  }

  /** Turns an unsettled message into a dead letter. */
  deadLetter(delivery: Delivery, wall_ms: number, reason: RecordLocation | null): void {
    this.settle(delivery, 'dead_lettered');
    const ref = movedRef(delivery, this.#source.newPosition(), wall_ms, delivery.attempts);
    this.dead.append(ref);
    if (reason !== null) this.reasons.append({ ...ref, ...reason });
  }

  /** Deletes a dead letter. With `redrive`, its message joins the end of the backlog with no attempts. */
  removeDeadLetter(ref: MessageRef, redrive: boolean, wall_ms: number): void {
    this.dead.remove(ref.position);
    this.reasons.remove(ref.position);
    if (!redrive) return;
    this.redriven.append(movedRef(ref, this.#source.newPosition(), wall_ms));
    this.ledger.entered.add(ref);
  }

  /**
   * Rewinds the backlog to a position, and returns the number of messages that this adds to it. Replayed messages
   * that are unsettled lose their leases, because each key must restart from its earliest replayed message.
   */
  rewind(position: number): number {
    if (position >= this.next_position) return 0;
    const { messages } = this.#source;
    // The search is by id, because a redriven message has a later position in the group than in the partition.
    for (const ref of messages.withIds(Array.from(this.unsettled.values(), ({ id }) => id))) {
      const delivery = this.unsettled.get(ref.id);
      if (delivery !== undefined && ref.position >= position) this.settle(delivery, 'superseded');
    }
    const replayed = messages.sumBefore(this.next_position).merge(messages.sumBefore(position), -1);
    this.ledger.entered.merge(replayed);
    this.next_position = position;
    return replayed.count;
  }

  /** Discards the backlog and the unsettled messages, and returns their number. Dead letters stay. */
  purge(): number {
    const count = this.ledger.open_count;
    for (const delivery of this.unsettled.values()) this.settle(delivery, 'discarded');
    this.ledger.settleAll(this.#backlogSum(), 'discarded');
    this.redriven.clear();
    this.next_position = this.#source.newPosition();
    return count;
  }

  /**
   * Removes a message from the group's own tables, and returns whether the group had not finished with it. `shared` is
   * the partition's reference to the message, which the caller removes.
   */
  cancel(id: number, shared: MessageRef | undefined): boolean {
    const waiting = this.redriven.withId(id);
    for (const { position } of waiting) this.redriven.remove(position);
    if (shared !== undefined && shared.position >= this.next_position) waiting.push(shared);
    for (const ref of waiting) this.ledger.settle(ref, 'discarded');
    const dead = this.dead.withId(id);
    for (const ref of dead) this.removeDeadLetter(ref, false, 0);
    const delivery = this.unsettled.get(id);
    if (delivery !== undefined) this.settle(delivery, 'discarded');
    return waiting.length > 0 || dead.length > 0 || delivery !== undefined;
  }

  /** Discards some of the messages that became ready at or before `through_ms`, and returns their number. */
  expire(through_ms: number): number {
    let count = 0;
    for (const delivery of this.unsettled.values()) {
      if (delivery.time_ms > through_ms || count === STEP_MESSAGES_MAX) break;
      this.settle(delivery, 'expired');
      count += 1;
    }
    for (; count < STEP_MESSAGES_MAX; count += 1) {
      const ref = this.peek();
      if (ref === undefined || ref.time_ms > through_ms) break;
      this.#pass(ref);
      this.ledger.settle(ref, 'expired');
    }
    return count;
  }

  /** The messages that were settled or are in the group's tables. This must equal `ledger.entered`. */
  accountedFor(): MessageSum {
    const sum = new MessageSum().merge(this.ledger.settled).merge(this.#backlogSum());
    for (const delivery of this.unsettled.values()) sum.add(delivery);
    return sum;
  }

  /** Writes `next_position u64`, and then the ledger, the lease numbers and the four tables. */
  encode(writer: SectionWriter): void {
    writer.reserve(8);
    writer.u64(this.next_position);
    for (const part of this.#parts()) part.encode(writer);
  }

  /** Fills a new group. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.next_position = reader.u64();
    for (const part of this.#parts()) part.decode(reader);
  }

  #parts(): readonly (Ledger | LeaseNumbers | Unsettled | MessageTable)[] {
    return [this.ledger, this.leases, this.unsettled, this.redriven, this.dead, this.reasons];
  }

  #backlogSum(): MessageSum {
    return this.#source.messages.sumFrom(this.next_position).merge(this.redriven.sum);
  }

  /** Removes the first message from the backlog. */
  #pass({ position }: MessageRef): void {
    if (this.redriven.first?.position === position) this.redriven.remove(position);
    else this.next_position = position + 1;
  }
}
