import { FramedField, prefixBytes, writePrefix } from '../protocol/item_prefix.js';
import { type AddRequest, type Addr, encode, type Init, type SequenceRun } from '../protocol/messages.js';
import type { SpareBuffers } from '../rpc/spare_buffers.js';

/** The request without its items and the address of the server that it goes to. */
export interface AddHead {
  readonly topic_id: number;
  readonly store_id: number;
  readonly queue_id: number;
}

/** What makes items known as the same when they are sent again. */
export interface Sequencing {
  readonly producer_id: bigint;
  /** Lower sequences are not sent to this queue any more. */
  readonly settled_below: number;
  /** One for each item; 0: none. */
  readonly sequences: readonly number[];
}

/** When an item is due: at a time, in milliseconds since 1970, or so much later than now, by the store's clock. */
export type Due = { readonly at_ms: number } | { readonly after_ms: number };

/** An item that is to be delivered later. */
export interface DelayedBytes {
  readonly bytes: Uint8Array;
  readonly due: Due;
}

/** An encoded request that is written to where it leaves from, so that it is copied once. */
export interface Body {
  readonly length: number;
  writeTo(target: Uint8Array, start: number): void;
}

/**
 * An AddRequest for one server around items that are encoded already, so that an item is encoded once, however often and wherever
 * it is sent.
 */
export function addBody(
  route: AddHead,
  items: readonly Uint8Array[],
  server: Addr,
  sequencing: Sequencing | null = null,
): Body {
  const head = encode('AddRequest', requestOf(route, server, sequenceFields(sequencing)));
  let length = head.length;
  for (const item of items) length += prefixBytes(FramedField.item, item.length) + item.length;
  const writeTo = (target: Uint8Array, start: number): void => {
    target.set(head, start);
    let at = start + head.length;
    for (const item of items) {
      at = writePrefix(target, at, FramedField.item, item.length);
      target.set(item, at);
      at += item.length;
    }
  };
  return { length, writeTo };
}

/** The same for items that are due later. They are no `items`: a server that does not know of them takes none. */
export function delayedAddBody(
  route: AddHead,
  items: readonly DelayedBytes[],
  server: Addr,
  sequencing: Sequencing | null = null,
): Body {
  const delayed_items = items.map(({ bytes, due }, position) => ({
    item: bytes,
    ...('at_ms' in due ? { deliver_at_ms: BigInt(due.at_ms) } : { delay_ms: BigInt(due.after_ms) }),
    sequence: BigInt(sequencing?.sequences[position] ?? 0),
  }));
  const fields =
    sequencing === null ? {} : { producer_id: sequencing.producer_id, settled_below: BigInt(sequencing.settled_below) };
  const bytes = encode('AddRequest', requestOf(route, server, { delayed_items, ...fields }));
  return { length: bytes.length, writeTo: (target, start) => target.set(bytes, start) };
}

/** An AddManyRequest. */
export function addManyBody(adds: readonly Body[]): Body {
  const length = adds.reduce((sum, add) => sum + prefixBytes(FramedField.add, add.length) + add.length, 0);
  const writeTo = (target: Uint8Array, start: number): void => {
    let at = start;
    for (const add of adds) {
      at = writePrefix(target, at, FramedField.add, add.length);
      add.writeTo(target, at);
      at += add.length;
    }
  };
  return { length, writeTo };
}

/** The body of a request by itself, in memory from `spares` where there are any. */
export function bytesOf(body: Body, spares?: SpareBuffers): Uint8Array {
  const bytes = spares?.take(body.length) ?? Buffer.allocUnsafeSlow(body.length);
  body.writeTo(bytes, 0);
  return bytes;
}

function requestOf(route: AddHead, { ip, port, paxos_port }: Addr, fields: Init<AddRequest>): Init<AddRequest> {
  const { topic_id, store_id, queue_id } = route;
  return { topic_id, store_id, queue_id, master_addr: { ip, port, paxos_port }, ...fields };
}

function sequenceFields(sequencing: Sequencing | null): Init<AddRequest> {
  if (sequencing === null) return {};
  const { producer_id, settled_below, sequences } = sequencing;
  return { producer_id, sequence_runs: runsOf(sequences), settled_below: BigInt(settled_below) };
}

function runsOf(sequences: readonly number[]): SequenceRun[] {
  const runs: SequenceRun[] = [];
  let next = Number.NaN;
  for (const sequence of sequences) {
    const last = runs.at(-1);
    if (last !== undefined && sequence === next) last.items += 1;
    else runs.push({ first: BigInt(sequence), items: 1 });
    next = sequence === 0 ? Number.NaN : sequence + 1;
  }
  return runs;
}
