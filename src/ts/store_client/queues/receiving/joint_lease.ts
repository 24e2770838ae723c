/** Joins the leases that one receive gets from several partitions. They share a request id, and travel in one reply. */
import type { LeaseResponse } from '../../../protocol/messages.js';
import { BATCH_BYTES_MAX, BATCH_MESSAGES_MAX } from '../../../protocol/queues/limits.js';

/** The reply of a partition, and when its request was sent. */
export interface Leased {
  readonly index: number;
  readonly reply: LeaseResponse;
  readonly sent_ms: number;
}

/** The messages of one reply to a worker, and their partitions. */
export interface JointReply {
  readonly reply: LeaseResponse;
  /** The index of the first message's partition. */
  readonly index: number;
  /** The same for each message, unless all are of one partition. */
  readonly indexes?: readonly number[] | undefined;
}

/** The size of the messages in a reply, with the steps of their workflows. */
export function sizeOfReply({ messages }: LeaseResponse): number {
  let bytes = 0;
  for (const { message, steps } of messages) {
    bytes += message.length;
    for (const { value, newer_value } of steps) bytes += value.length + newer_value.length;
  }
  return bytes;
}

/** Returns the parts that fit into one reply, but at least one. A message to isolate travels alone. */
export function fittingParts(parts: readonly Leased[]): Leased[] {
  const isolated = parts.find(({ reply }) => reply.messages[0]?.isolate);
  if (isolated !== undefined) return [isolated];
  let [count, bytes] = [0, 0];
  return parts.filter(({ reply }, at) => {
    count += reply.messages.length;
    bytes += sizeOfReply(reply);
    return at === 0 || (count <= BATCH_MESSAGES_MAX && bytes <= BATCH_BYTES_MAX);
  });
}

/** Joins the replies of one or more partitions. */
export function joinParts(first: Leased, others: readonly Leased[]): JointReply {
  if (others.length === 0) return first;
  const reply = { ...first.reply };
  let indexes = reply.messages.map(() => first.index);
  for (const { index, reply: other } of others) {
    reply.messages = reply.messages.concat(other.messages);
    indexes = indexes.concat(other.messages.map(() => index));
    // The partitions differ while a change of the group's setting spreads.
    reply.lease_ms = Math.min(reply.lease_ms, other.lease_ms);
    reply.needs_confirmation ||= other.needs_confirmation;
  }
  return { reply, index: first.index, indexes };
}

/** Returns the messages from position `start` on, in one part for each of their partitions. */
export function partsFrom({ reply, index, indexes }: JointReply, start: number): Pick<Leased, 'index' | 'reply'>[] {
  const indexAt = (at: number): number => indexes?.[start + at] ?? index;
  const rest = reply.messages.slice(start);
  return [...new Set(rest.map((_, at) => indexAt(at)))].map((own) => ({
    index: own,
    reply: { ...reply, messages: rest.filter((_, at) => indexAt(at) === own) },
  }));
}

/** Returns a function that gives `make`'s value for the partition of each message. It keeps no message in memory. */
export function byPartition<Value>(
  { index, indexes }: JointReply,
  make: (index: number) => Value,
): (at: number) => Value {
  const values: Value[] = [];
  return (at) => {
    const own = indexes?.[at] ?? index;
    values[own] ??= make(own);
    return values[own];
  };
}
