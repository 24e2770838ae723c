import type { MessageRef } from './message_ref.js';

/** The states of a {@link Delivery}. Snapshots store these numbers. */
export const DeliveryState = { WAITING: 0, IN_FLIGHT: 1, BACKOFF: 2 } as const;

/** One of the values of `DeliveryState`. */
export type DeliveryState = (typeof DeliveryState)[keyof typeof DeliveryState];

/** The leases that one receive request obtained. */
export interface LeaseBatch {
  /** The digest of the request id, one character per byte. */
  readonly request: string;
  /** Up to half of these have left the batch. A delivery still belongs to it only if its `batch` field points here. */
  deliveries: Delivery[];
  /** The number of deliveries that still belong to the batch. */
  in_flight: number;
  /** Whether the request has been repeated, so that several replies hold these leases. */
  is_repeated: boolean;
}

/** A message that a group has taken from its backlog and has not settled yet. */
export class Delivery implements MessageRef {
  readonly position: number;
  readonly id: number;
  readonly key_hash: number;
  readonly time_ms: number;
  instance: number;
  offset: number;
  readonly length: number;
  readonly checksum: number;
  attempts: number;
  state: DeliveryState = DeliveryState.WAITING;
  /** By the Paxos group's clock: when the lease or the backoff ends. 0 while the message is waiting. */
  due_ms = 0;
  /** The number of the lease that can settle the message, or 0. It outlasts its deadline, to allow a late ack. */
  lease = 0;
  /** How many leases in a row have expired. */
  expiries = 0;
  /** By the wall clock; 0 before the first delivery. */
  first_received_ms = 0;
  /** Set while the message is in flight, if the request that leased it had an id. */
  batch: LeaseBatch | null = null;
  /** The unsettled messages with the same key that come directly before and after this one. */
  previous: Delivery | null = null;
  next: Delivery | null = null;
  /** The index in the `DeliveryHeap` that holds this delivery. */
  heap_index = 0;

  constructor(ref: MessageRef) {
    this.position = ref.position;
    this.id = ref.id;
    this.key_hash = ref.key_hash;
    this.time_ms = ref.time_ms;
    this.instance = ref.instance;
    this.offset = ref.offset;
    this.length = ref.length;
    this.checksum = ref.checksum;
    this.attempts = ref.attempts;
  }
}

/** A binary min-heap of deliveries, ordered by due time and then by position. A delivery is in one heap at a time. */
export class DeliveryHeap {
  readonly #deliveries: Delivery[] = [];

  get size(): number {
    return this.#deliveries.length;
  }

  get first(): Delivery | undefined {
    return this.#deliveries[0];
  }

  add(delivery: Delivery): void {
    this.#place(delivery, this.size);
  }

  remove(delivery: Delivery): void {
    const last = this.#deliveries.pop();
    if (last !== undefined && last !== delivery) this.#place(last, delivery.heap_index);
  }

  /** Fills the gap at `start` with a delivery, and moves it up or down until the heap is in order. */
  #place(delivery: Delivery, start: number): void {
    let at = start;
    while (at > 0) {
      const parent = this.#deliveries[(at - 1) >>> 1];
      if (parent === undefined || !isBefore(delivery, parent)) break;
      at = this.#move(parent, at);
    }
    for (;;) {
      const left = this.#deliveries[2 * at + 1];
      const right = this.#deliveries[2 * at + 2];
      const child = left !== undefined && right !== undefined && isBefore(right, left) ? right : left;
      if (child === undefined || !isBefore(child, delivery)) break;
      at = this.#move(child, at);
    }
    this.#move(delivery, at);
  }

  /** Returns the delivery's former index. */
  #move(delivery: Delivery, to: number): number {
    const from = delivery.heap_index;
    this.#deliveries[to] = delivery;
    delivery.heap_index = to;
    return from;
  }
}

function isBefore(one: Delivery, other: Delivery): boolean {
  return one.due_ms === other.due_ms ? one.position < other.position : one.due_ms < other.due_ms;
}
