/**
 * Formats message ids and receipts from their numbers, on a node and in the SDK. Applications treat both as opaque.
 *
 * A message id is a UUID of version 8. It holds the queue's random 48-bit nonce, the partition's 12-bit index and the
 * message's number in the partition. The nonce keeps the ids of different queues and clusters apart.
 */

/** The base of the numbers in a receipt. */
export const RECEIPT_RADIX = 36;
const BYTE_DIGITS = Array.from({ length: 256 }, (_, byte) => hex(byte, 2));

/** Formats the ids of one partition. Formatting the nonce costs most, so a batch does that only once. */
export function messageIdFormatter({ nonce }: { readonly nonce: number }, index: number): (id: number) => string {
  const queue = hex(nonce, 12);
  const prefix = `${queue.slice(0, 8)}-${queue.slice(8)}-8${hex(index, 3)}-8`;
  // Consecutive ids share all but their last two digits.
  let [head_number, head] = [-1, ''];
  return (id) => {
    const last_byte = id % 256;
    if (id - last_byte !== head_number) {
      head_number = id - last_byte;
      const digits = hex(head_number / 256, 13);
      head = `${prefix}${digits.slice(0, 3)}-${digits.slice(3)}`;
    }
    return head + BYTE_DIGITS[last_byte];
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
