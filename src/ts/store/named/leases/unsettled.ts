import { viewOf } from '../../shared/item_checksum.js';
import { type SectionReader, SectionWriter } from '../../shared/sections.js';
import { Delivery, DeliveryHeap, DeliveryState, type LeaseBatch } from './delivery.js';
import { DIGEST_BYTES, digestText } from './digests.js';
import { type MessageRef, MessageSum, REF_BYTES, readRef, writeRef } from './message_ref.js';
import type { RecordCopy, Relocatable } from './message_table.js';

/** The size of the fields that follow the reference in an encoded delivery, with the request digest. */
const DELIVERY_BYTES_MAX = 36 + DIGEST_BYTES;
/** The bit of an encoded state that marks the leases of a repeated request. */
const REPEATED = 0x100;

/**
 * The messages that a group has taken from its backlog and has not settled yet. The messages of one key form a list in
 * the order in which they were taken, and only the first of that list can be ready. Each delivery is in exactly one of
 * the four heaps. Callers read the heaps, but change them only through the methods of this class.
 */
export class Unsettled implements Relocatable {
  /** Waiting messages that can be leased now. */
  readonly ready = new DeliveryHeap();
  /** Messages that wait for an earlier message of their key. */
  readonly blocked = new DeliveryHeap();
  readonly in_flight = new DeliveryHeap();
  readonly backoff = new DeliveryHeap();
  readonly sum = new MessageSum();
  /** In the order in which the messages were taken. */
  readonly #by_id = new Map<number, Delivery>();
  readonly #last_of_key = new Map<number, Delivery>();
  readonly #batches = new Map<string, LeaseBatch>();

  get count(): number {
    return this.#by_id.size;
  }

  get(id: number): Delivery | undefined {
    return this.#by_id.get(id);
  }

  /** Iterates in the order in which the messages were taken. The caller may remove deliveries meanwhile. */
  values(): IterableIterator<Delivery> {
    return this.#by_id.values();
  }

  /** Adds a waiting message after all others of its key. */
  add(ref: MessageRef): Delivery {
    const delivery = new Delivery(ref);
    const { id, key_hash } = delivery;
    this.#by_id.set(id, delivery);
    this.sum.add(delivery);
    if (key_hash !== 0) {
      delivery.previous = this.#last_of_key.get(key_hash) ?? null;
      if (delivery.previous !== null) delivery.previous.next = delivery;
      this.#last_of_key.set(key_hash, delivery);
    }
    this.#heapOf(delivery).add(delivery);
    return delivery;
  }

  /** Removes a message, which unblocks the next one of its key if it was the first. */
  remove(delivery: Delivery): void {
    const { id, key_hash, previous, next } = delivery;
    this.#heapOf(delivery).remove(delivery);
    this.#leaveBatch(delivery);
    this.#by_id.delete(id);
    this.sum.add(delivery, -1);
    if (previous !== null) previous.next = next;
    if (next !== null) {
      const heap = this.#heapOf(next);
      next.previous = previous;
      if (heap !== this.#heapOf(next)) {
        heap.remove(next);
        this.#heapOf(next).add(next);
      }
    } else if (previous !== null) this.#last_of_key.set(key_hash, previous);
    else this.#last_of_key.delete(key_hash);
    // The delivery's batch may outlive it, and must not keep the rest of the key's list in memory.
    delivery.next = null;
    delivery.previous = null;
  }

  setState(delivery: Delivery, state: DeliveryState, due_ms = 0): void {
    this.#heapOf(delivery).remove(delivery);
    if (state !== DeliveryState.IN_FLIGHT) this.#leaveBatch(delivery);
    delivery.state = state;
    delivery.due_ms = due_ms;
    this.#heapOf(delivery).add(delivery);
  }

  /** Records that the request with this digest leased a message. */
  joinBatch(delivery: Delivery, request: string): void {
    let batch = this.#batches.get(request);
    if (batch === undefined) {
      batch = { request, deliveries: [delivery], in_flight: 0, is_repeated: false };
      this.#batches.set(request, batch);
    } else batch.deliveries.push(delivery);
    batch.in_flight += 1;
    delivery.batch = batch;
  }

  /** The messages that the request with this digest leased, and that are still in flight, in their original order. */
  leasedBy(request: string): Delivery[] {
    const batch = this.#batches.get(request);
    // A restored batch is in the order of the snapshot. Sorting makes all replicas agree.
    return batch === undefined ? [] : membersOf(batch).sort((one, other) => one.lease - other.lease);
  }

  firstInstance(): number {
    let lowest = Number.POSITIVE_INFINITY;
    for (const { instance } of this.values()) lowest = Math.min(lowest, instance);
    return lowest;
  }

  *olderThan(instance: number): Generator<MessageRef> {
    for (const delivery of this.values()) if (delivery.instance < instance) yield delivery;
  }

  relocate({ id, instance, offset, checksum }: RecordCopy): void {
    const delivery = this.get(id);
    if (delivery?.checksum !== checksum) return;
    delivery.instance = instance;
    delivery.offset = offset;
  }

  /**
   * Writes `count u32 | count x reference`, and then for each message `state u32 | expiries u32 | due_ms u64 |
   * lease u64 | first_received_ms u64 | digest bytes u32 | request digest`.
   */
  encode(writer: SectionWriter): void {
    const refs = new Uint8Array(this.count * REF_BYTES);
    const view = viewOf(refs);
    // In the caller's writer, the next `reserve` would copy these bytes into a buffer of twice their size.
    const states = new SectionWriter(this.count * DELIVERY_BYTES_MAX);
    let at = 0;
    for (const delivery of this.values()) {
      writeRef(view, at, delivery);
      at += REF_BYTES;
      const { state, expiries, due_ms, lease, first_received_ms, batch } = delivery;
      const request = batch?.request ?? '';
      states.u32(batch?.is_repeated === true ? state | REPEATED : state);
      states.u32(expiries).u64(due_ms).u64(lease).u64(first_received_ms).u32(request.length);
      if (request !== '') states.raw(Buffer.from(request, 'latin1'));
    }
    writer.reserve(4);
    writer.u32(this.count).attach(refs);
    for (const part of states.parts()) writer.attach(part);
  }

  /** Fills an empty collection. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    const view = viewOf(reader.bytes(reader.u32() * REF_BYTES));
    for (let at = 0; at < view.byteLength; at += REF_BYTES) {
      const delivery = this.add(readRef(view, at));
      const state = reader.u32();
      delivery.expiries = reader.u32();
      this.setState(delivery, (state & ~REPEATED) as DeliveryState, reader.u64());
      delivery.lease = reader.u64();
      delivery.first_received_ms = reader.u64();
      const request = digestText(reader.bytes(reader.u32()));
      if (request !== '') this.joinBatch(delivery, request);
      if (delivery.batch !== null) delivery.batch.is_repeated = (state & REPEATED) !== 0;
    }
  }

  #heapOf({ state, previous }: Delivery): DeliveryHeap {
    if (state === DeliveryState.WAITING) return previous === null ? this.ready : this.blocked;
    return state === DeliveryState.IN_FLIGHT ? this.in_flight : this.backoff;
  }

  #leaveBatch(delivery: Delivery): void {
    const { batch } = delivery;
    if (batch === null) return;
    delivery.batch = null;
    batch.in_flight -= 1;
    if (batch.in_flight === 0) this.#batches.delete(batch.request);
    else if (batch.deliveries.length > 2 * batch.in_flight) batch.deliveries = membersOf(batch);
  }
}

function membersOf(batch: LeaseBatch): Delivery[] {
  return batch.deliveries.filter((delivery) => delivery.batch === batch);
}
