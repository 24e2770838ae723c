/** The calls that a stream can carry, and the two bodies that have a compact form there. */
import type { BinaryBody } from '../../common/encoding/binary_body.js';
import type { ReceivedJson } from '../formats/wire.js';

/** Names a call of a queue. Over HTTP it becomes a POST to the route of its kind. */
export interface CallName {
  /** A value of `FrameKind`. */
  readonly kind: number;
  readonly queue: string;
}

/** A message that is within the limits, as the HTTP API takes it. */
export interface CheckedMessage {
  readonly body?: string | undefined;
  readonly body_base64?: BinaryBody | undefined;
  readonly key?: string | undefined;
  readonly headers?: Readonly<Record<string, string>> | undefined;
  readonly delay_ms?: number | undefined;
  readonly deliver_at?: string | undefined;
  readonly dedup_id?: string | undefined;
  readonly dedup_mode?: string | undefined;
  readonly max_delay_ms?: number | undefined;
  readonly priority?: number | undefined;
  readonly tenant?: string | undefined;
  readonly retry?:
    | Readonly<Record<'max_attempts' | 'backoff_min_ms' | 'backoff_max_ms', number | undefined>>
    | undefined;
}

/** The total length of the bodies of some messages. A text that is not ASCII has more bytes than that. */
export function bodyLengthOf(messages: readonly CheckedMessage[]): number {
  let length = 0;
  for (const { body, body_base64 } of messages) length += (body ?? body_base64)?.length ?? 0;
  return length;
}

/** The body of a SEND whose messages the SDK has checked and numbered. */
export class CheckedSends {
  readonly messages: readonly CheckedMessage[];
  readonly producer: object;

  constructor(messages: readonly CheckedMessage[], producer: object) {
    this.messages = messages;
    this.producer = producer;
  }
}

/** The body of an ACK without results and sends. It formats its receipts on demand, because a handle needs none. */
export class PlainAcks {
  readonly messages: readonly ReceivedJson[];

  constructor(messages: readonly ReceivedJson[]) {
    this.messages = messages;
  }

  toJSON(): { receipts: string[] } {
    return { receipts: this.messages.map(({ receipt }) => receipt) };
  }
}
