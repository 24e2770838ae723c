/**
 * Formats message ids and receipts from their numbers, on a node and in the SDK. Applications treat both as opaque.
 *
 * A message id is a UUID of version 8. It holds the queue's random 48-bit nonce, the partition's 12-bit index and the
 * message's number in the partition. The nonce keeps the ids of different queues and clusters apart.
 */

/** The base of the numbers in a receipt. */
export const RECEIPT_RADIX = 36;
/** A lower number fits in the last group of a UUID, so its digits need not be split. */
const LAST_GROUP_END = 2 ** 48;

/** Formats the ids of one partition. Formatting the nonce costs most, so a batch does that only once. */
export function messageIdFormatter({ nonce }: { readonly nonce: number }, index: number): (id: number) => string {
  const queue = hex(nonce, 12);
  const prefix = `${queue.slice(0, 8)}-${queue.slice(8)}-8${hex(index, 3)}-8`;
  const usual_prefix = `${prefix}000-`;
  return (id) => {
    if (id < LAST_GROUP_END) return usual_prefix + hex(id, 12);
    const number = hex(id, 15);
    return `${prefix}${number.slice(0, 3)}-${number.slice(3)}`;
  };
}

/** Formats the receipts of one group and partition, so that a batch formats their numbers only once. */
export function receiptFormatter(
  { cluster_id, queue_uid }: { readonly cluster_id: number; readonly queue_uid: number },
  group_id: number,
  index: number,
): (id: number, lease: number) => string {
  const prefix = [cluster_id, queue_uid, group_id, index].map((number) => number.toString(RECEIPT_RADIX)).join('.');
  return (id, lease) => `${prefix}.${id.toString(RECEIPT_RADIX)}.${lease.toString(RECEIPT_RADIX)}`;
}

function hex(number: number, digits: number): string {
  return number.toString(16).padStart(digits, '0');
}
