/** A receipt handle is a receipt with the times that SQS needs to judge a late request: "receipt-received-lease". */
import { SqsError } from './errors.js';

const RADIX = 36;
const HANDLE = /^([0-9a-z.]{1,80})-([0-9a-z]{1,10})-([0-9a-z]{1,10})$/;

/** The content of a receipt handle. */
export interface Handle {
  readonly receipt: string;
  /** When the delivery began, or 0 if that is unknown. */
  readonly received_at_ms: number;
  /** The duration that the lease had then. */
  readonly lease_ms: number;
}

/** Returns the text that a client gets. */
export function formatHandle({ receipt, received_at_ms, lease_ms }: Handle): string {
  return `${receipt}-${received_at_ms.toString(RADIX)}-${lease_ms.toString(RADIX)}`;
}

/** Throws `ReceiptHandleIsInvalid` unless the text has the form of a handle. */
export function parseHandle(text: string): Handle {
  const [, receipt, received = '', lease = ''] = HANDLE.exec(text) ?? [];
  if (receipt === undefined) throw new SqsError('ReceiptHandleIsInvalid', 'this is not a receipt handle');
  return { receipt, received_at_ms: Number.parseInt(received, RADIX), lease_ms: Number.parseInt(lease, RADIX) };
}
