/**
 * Converts between the numbers of a message or a lease and their textual forms, which common/queue_api/id_formats.ts
 * defines.
 */
import { messageIdFormatter, RECEIPT_RADIX, receiptFormatter } from '../../common/queue_api/id_formats.js';
import type { QueueEntry } from '../messages.js';

export { messageIdFormatter, receiptFormatter };

/** Identifies a message within its queue. */
export interface MessageAddress {
  /** The position of the partition among the queue's partitions. */
  readonly index: number;
  /** The number of the message in its partition. */
  readonly id: number;
}

/** Identifies one delivery of a message. */
export interface Receipt extends MessageAddress {
  readonly group_id: number;
  readonly lease: number;
}

const [DOT, DIGIT_0, LETTER_A] = [0x2e, 0x30, 0x61];
const MESSAGE_ID = /^([0-9a-f]{8})-([0-9a-f]{4})-8([0-9a-f]{3})-8([0-9a-f]{3})-([0-9a-f]{12})$/;
const RECEIPT = /^[0-9a-z]{1,11}(?:\.[0-9a-z]{1,11}){5}$/;

/** Returns the id by which applications know a message. */
export function formatMessageId(queue: QueueEntry, { index, id }: MessageAddress): string {
  return messageIdFormatter(queue, index)(id);
}

/** Returns null unless `text` is the id of a message of this queue. */
export function parseMessageId(queue: QueueEntry, text: string): MessageAddress | null {
  const match = MESSAGE_ID.exec(text.toLowerCase());
  if (match === null) return null;
  const numberAt = (...groups: number[]): number => Number.parseInt(groups.map((group) => match[group]).join(''), 16);
  const [index, id] = [numberAt(3), numberAt(4, 5)];
  const is_valid = numberAt(1, 2) === queue.nonce && index < queue.partitions.length && Number.isSafeInteger(id);
  return is_valid && id > 0 ? { index, id } : null;
}

/** Returns the receipt that a worker presents to settle a delivery. */
export function formatReceipt(queue: QueueEntry, { group_id, index, id, lease }: Receipt): string {
  return receiptFormatter(queue, group_id, index)(id, lease);
}

/** Returns the first part of a queue's receipts, by which the PostgreSQL inbox tells clusters apart. */
export function formatClusterId({ cluster_id }: QueueEntry): string {
  return cluster_id.toString(RECEIPT_RADIX);
}

/** Returns null unless `text` is a receipt from this queue of this cluster. */
export function parseReceipt(queue: QueueEntry, text: string): Receipt | null {
  if (!RECEIPT.test(text)) return null;
  const numbers = numbersOf(text);
  const [cluster_id, queue_uid, group_id = 0, index = 0, id = 0, lease = 0] = numbers;
  if (cluster_id !== queue.cluster_id || queue_uid !== queue.queue_uid) return null;
  const is_valid = numbers.every(Number.isSafeInteger) && group_id < 2 ** 32 && index < queue.partitions.length;
  return is_valid && Math.min(group_id, id, lease) > 0 ? { group_id, index, id, lease } : null;
}

/** Reads the numbers of a well-formed receipt. `split` and `parseInt` would create a string for each of them. */
function numbersOf(receipt: string): number[] {
  const numbers: number[] = [];
  let number = 0;
  for (let at = 0; at < receipt.length; at += 1) {
    const code = receipt.charCodeAt(at);
    if (code === DOT) numbers.push(number);
    number = code === DOT ? 0 : number * RECEIPT_RADIX + (code < LETTER_A ? code - DIGIT_0 : code - LETTER_A + 10);
  }
  numbers.push(number);
  return numbers;
}
