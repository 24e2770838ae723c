/** Builds Add and AddMany request bodies from items that are already encoded. */

import type { SpareBuffers } from '../common/gc/spare_buffers.js';
import { FramedField, prefixBytes, writePrefix } from '../protocol/item_prefix.js';
import { type AddRequest, type Addr, encode, type Init, type SequenceRun } from '../protocol/messages.js';

/** Identifies the queue that an Add is for. */
export interface AddHead {
  readonly topic_id: number;
  readonly store_id: number;
  readonly queue_id: number;
}

/** The fields of an idempotent Add, which let the store recognise a retried item. */
export interface Sequencing {
  readonly producer_id: bigint;
  /** The producer will never send a lower sequence number to this queue again. */
  readonly settled_below: number;
  /** The sequence number of each item, or 0 for an item without one. */
  readonly sequences: readonly number[];
}

/** When a delayed item is due, by the store's clock: a Unix time or a delay, both in milliseconds. */
export type Due = { readonly at_ms: number } | { readonly after_ms: number };

/** An encoded item and its due time. */
export interface DelayedBytes {
  readonly bytes: Uint8Array;
  readonly due: Due;
}

/** A request body that writes itself into the send buffer, so that its items are copied only once. */
export interface Body {
  readonly length: number;
  writeTo(target: Uint8Array, start: number): void;
}

/**
 * Builds an AddRequest for `server`. It takes encoded items so that retries and redirects need not encode them again.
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

/**
 * Builds an AddRequest for delayed items. They go into `delayed_items` instead of `items`, so a server without delayed
 * delivery ignores them and does not deliver them early.
 */
export function delayedAddBody(
  route: AddHead,
  items: readonly DelayedBytes[],
  server: Addr,
  sequencing: Sequencing | null = null,
): Body {
  const delayed_items = items.map(({ bytes, due }, index) => ({
    item: bytes,
    ...('at_ms' in due ? { deliver_at_ms: BigInt(due.at_ms) } : { delay_ms: BigInt(due.after_ms) }),
    sequence: BigInt(sequencing?.sequences[index] ?? 0),
  }));
  const fields =
    sequencing === null ? {} : { producer_id: sequencing.producer_id, settled_below: BigInt(sequencing.settled_below) };
  const bytes = encode('AddRequest', requestOf(route, server, { delayed_items, ...fields }));
  return { length: bytes.length, writeTo: (target, start) => target.set(bytes, start) };
}

/** Builds an AddManyRequest from the bodies of several Adds. */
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

/** Writes a body into a buffer of its own, reusing one from `spares` if given. */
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

/** Run-length encodes consecutive sequence numbers. An item without a number forms a run of its own. */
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
