/**
 * This folder holds the backlog of feature level 2, which clusters use until they are raised to level 3. Its effects and
 * its bytes must never change, because replicas of release 0.2.0 and old logs depend on them.
 */
import { viewOf } from '../../../common/encoding/data_view.js';
import { type SectionReader, SectionWriter } from '../../shared/sections.js';
import type { CommandContext } from '../command.js';
import { DIGEST_BYTES, digestText } from '../digests.js';
import type { LeaseReply } from '../grant.js';
import { LeaseGroup } from '../lease_group.js';
import { STEP_MESSAGES_MAX, UNSETTLED_MAX } from '../limits.js';
import type { StepBudget } from '../step_budget.js';
import type { Delivery, DeliveryState } from '../tables/delivery.js';
import { type MessageRef, type MessageSum, REF_BYTES, readRef, writeRef } from '../tables/message_ref.js';
import { MessageTable, type Relocatable, TableId } from '../tables/message_table.js';
import type { Unsettled } from '../tables/unsettled.js';

const NEVER = Number.POSITIVE_INFINITY;
/** The size of the fields that follow the reference in an encoded delivery, with the request digest. */
const DELIVERY_BYTES_MAX = 36 + DIGEST_BYTES;
/** The bit of an encoded state that marks the leases of a repeated request. */
const REPEATED = 0x100;

/**
 * A group whose backlog is a single line: the partition's messages from `next_position` on, merged with the group's
 * redriven messages. A lease takes messages from the front, and those whose key is blocked stay unsettled.
 */
export class Level2Group extends LeaseGroup {
  /** The group has taken all of the partition's messages before this position. */
  next_position = 0;
  readonly redriven = new MessageTable();

  override get state_bytes(): number {
    return super.state_bytes + this.redriven.state_bytes;
  }

  get oldest_ms(): number {
    const [taken] = this.unsettled.values();
    // After a replay, the backlog can be older than a redriven message that the group has already taken.
    return Math.min(taken?.ref.time_ms ?? NEVER, this.#peek()?.time_ms ?? NEVER);
  }

  settledBefore(): number {
    let lowest = this.next_position;
    for (const { position } of this.unsettled.values()) lowest = Math.min(lowest, position);
    return lowest;
  }

  available(has_space: boolean): number {
    if (this.entry.paused) return 0;
    return this.unsettled.ready.size + (this.#canTake(has_space) ? this.backlog_count : 0);
  }

  backlogFrom(position: number): Iterable<MessageRef>[] {
    return [this.source.messages.from(Math.max(position, this.next_position)), this.redriven.from(position)];
  }

  unsettledFrom(position: number): Delivery[] {
    const found = [...this.unsettled.values()].filter((delivery) => delivery.position >= position);
    return found.sort((one, other) => one.position - other.position);
  }

  backlogWith(id: number, copies: readonly MessageRef[]): MessageRef[] {
    return [...copies.filter(({ position }) => position >= this.next_position), ...this.redriven.withId(id)];
  }

  start(at_latest: boolean, end_position: number): void {
    if (at_latest) this.next_position = end_position;
    else this.ledger.entered.merge(this.source.messages.sum);
  }

  fill(reply: LeaseReply, _now: CommandContext, has_space: boolean): void {
    // The successor by key of the message that was leased last, or the message that was just taken from the backlog.
    let successor: Delivery | null | undefined;
    for (let taken = 0; !reply.is_full; ) {
      const delivery: Delivery | undefined =
        successor && reply.mayFollow(successor) ? successor : this.unsettled.ready.first;
      if (delivery === undefined) {
        if (taken === STEP_MESSAGES_MAX || !this.#canTake(has_space)) return;
        taken += 1;
        successor = this.#take();
        continue;
      }
      const { ref } = delivery;
      if (!reply.admits(ref, delivery.expiries)) return;
      reply.add(delivery, ref);
      successor = delivery.next;
    }
  }

  rewind(position: number): number {
    if (position >= this.next_position) return 0;
    const { messages } = this.source;
    // The search is by id, because a redriven message has a later position in the group than in the partition.
    for (const ref of this.source.messages.withIds(Array.from(this.unsettled.values(), ({ id }) => id))) {
      const delivery = this.unsettled.get(ref.id);
      if (delivery !== undefined && ref.position >= position) this.settle(delivery, 'superseded');
    }
    const replayed = messages.sumBefore(this.next_position).merge(messages.sumBefore(position), -1);
    this.ledger.entered.merge(replayed);
    this.next_position = position;
    return replayed.count;
  }

  purge(): number {
    const count = this.ledger.open_count;
    for (const delivery of this.unsettled.values()) this.settle(delivery, 'discarded');
    this.ledger.settleAll(this.backlogSum(), 'discarded');
    this.redriven.clear();
    this.next_position = this.source.newPosition();
    return count;
  }

  applyRetention(through_ms: number, steps: StepBudget): number {
    let count = 0;
    for (const delivery of this.unsettled.values()) {
      if (delivery.ref.time_ms > through_ms || !steps.take()) break;
      this.settle(delivery, 'expired');
      count += 1;
    }
    for (let ref = this.#peek(); ref !== undefined && ref.time_ms <= through_ms && steps.take(); ref = this.#peek()) {
      this.#pass(ref);
      this.ledger.settle(ref, 'expired');
      count += 1;
    }
    return count;
  }

  override *tables(): Generator<[table: number, refs: Relocatable]> {
    yield [TableId.UNSETTLED, this.unsettled];
    yield [TableId.REDRIVEN, this.redriven];
    yield* super.tables();
  }

  /** Writes `next_position u64`, and then the ledger, the lease numbers, the unsettled messages and the three tables. */
  encode(writer: SectionWriter): void {
    writer.reserve(8);
    writer.u64(this.next_position);
    for (const part of [this.ledger, this.leases]) part.encode(writer);
    encodeUnsettled(this.unsettled, writer);
    for (const part of [this.redriven, this.dead, this.reasons]) part.encode(writer);
  }

  decode(reader: SectionReader): void {
    this.next_position = reader.u64();
    for (const part of [this.ledger, this.leases]) part.decode(reader);
    decodeUnsettled(this.unsettled, reader);
    for (const part of [this.redriven, this.dead, this.reasons]) part.decode(reader);
  }

  protected redrive(ref: MessageRef): void {
    this.redriven.append(ref);
  }

  protected removeFromBacklog({ position }: MessageRef): void {
    this.redriven.remove(position);
  }

  protected backlogSum(): MessageSum {
    return this.source.messages.sumFrom(this.next_position).merge(this.redriven.sum);
  }

  #canTake(has_space: boolean): boolean {
    return has_space && this.backlog_count > 0 && this.unsettled.count < UNSETTLED_MAX;
  }

  /** The first message of the backlog. */
  #peek(): MessageRef | undefined {
    const shared = this.source.messages.firstFrom(this.next_position);
    const own = this.redriven.first;
    return own !== undefined && (shared === undefined || own.position < shared.position) ? own : shared;
  }

  /** Makes the first message of the backlog unsettled. Returns undefined if that adds no delivery. */
  #take(): Delivery | undefined {
    const ref = this.#peek();
    if (ref === undefined) return undefined;
    this.#pass(ref);
    if (this.unsettled.get(ref.id) === undefined) return this.unsettled.add(ref);
    // The message was both redriven and replayed, and its other copy has yet to be settled.
    this.ledger.settle(ref, 'superseded');
    return undefined;
  }

  /** Removes the first message from the backlog. */
  #pass({ position }: MessageRef): void {
    if (this.redriven.first?.position === position) this.redriven.remove(position);
    else this.next_position = position + 1;
  }
}

/**
 * Writes `count u32 | count x reference`, and then for each message `state u32 | expiries u32 | due_ms u64 |
 * lease u64 | first_received_ms u64 | digest bytes u32 | request digest`.
 */
function encodeUnsettled(unsettled: Unsettled, writer: SectionWriter): void {
  const refs = new Uint8Array(unsettled.count * REF_BYTES);
  const view = viewOf(refs);
  // In the caller's writer, the next `reserve` would copy these bytes into a buffer of twice their size.
  const states = new SectionWriter(unsettled.count * DELIVERY_BYTES_MAX);
  let at = 0;
  for (const { ref, state, expiries, due_ms, lease, first_received_ms, batch } of unsettled.values()) {
    writeRef(view, at, ref);
    at += REF_BYTES;
    const request = batch?.request ?? '';
    states.u32(batch?.is_repeated === true ? state | REPEATED : state);
    states.u32(expiries).u64(due_ms).u64(lease).u64(first_received_ms).u32(request.length);
    if (request !== '') states.raw(Buffer.from(request, 'latin1'));
  }
  writer.reserve(4);
  writer.u32(unsettled.count).attach(refs);
  for (const part of states.parts()) writer.attach(part);
}

function decodeUnsettled(unsettled: Unsettled, reader: SectionReader): void {
  const view = viewOf(reader.bytes(reader.u32() * REF_BYTES));
  for (let at = 0; at < view.byteLength; at += REF_BYTES) {
    const state = reader.u32();
    const expiries = reader.u32();
    const delivery = unsettled.add(readRef(view, at, 0), (state & ~REPEATED) as DeliveryState, reader.u64());
    delivery.expiries = expiries;
    delivery.lease = reader.u64();
    delivery.first_received_ms = reader.u64();
    const request = digestText(reader.sized());
    if (request !== '') unsettled.joinBatch(delivery, request).is_repeated = (state & REPEATED) !== 0;
  }
}
