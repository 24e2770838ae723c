/** The messages that applications see. */
import { bytesOf, type DecodedBody } from '../body.js';
import { checkRange, DELAY_MS_MAX, LEASE_MS_MAX, REASON_LENGTH_MAX } from '../limits.js';
import { type MessageJson, toCamelCase } from '../wire.js';
import type { Lease } from './lease.js';

/** Where a message failed before it moved to a dead-letter queue. */
export interface MessageOrigin {
  readonly queue: string;
  readonly group: string;
  readonly id: string;
  readonly reason: string;
  readonly attempts: number;
  readonly sentAt: Date;
}

/** Options of `Message.nack`. */
export interface NackOptions {
  /**
   * The wait before the retry.
   * @default the group's backoff
   */
  readonly delayMs?: number | undefined;
  /** The error, which a dead letter keeps. It is cut to 1 KiB. */
  readonly reason?: string | undefined;
  /**
   * Makes the message a dead letter without its remaining attempts.
   * @default false
   */
  readonly dead?: boolean | undefined;
}

/** The content of a message in a queue. */
export class StoredMessage<Body = unknown> {
  /** Stays the same through delays, retries, redrives and replays. */
  readonly id: string;
  /** The decoded body. Reading it throws `invalid_body` if the codec or the schema has refused it. */
  declare readonly body: Body;
  readonly key: string | undefined;
  /** The headers whose values are text. Only the HTTP API shows the binary ones that SQS clients can send. */
  readonly headers: Readonly<Record<string, string>>;
  readonly #json: MessageJson;

  /** @internal */
  constructor(json: MessageJson, decoded: DecodedBody<Body>) {
    this.id = json.id;
    this.key = json.key;
    this.headers = json.headers;
    this.#json = json;
    if (decoded.error === undefined) this.body = decoded.body;
    else Object.defineProperty(this, 'body', { get: thrower(decoded.error) });
  }

  /** The body, byte for byte as it was sent. */
  get bytes(): Buffer {
    return bytesOf(this.#json);
  }

  /** When the queue stored the message. */
  get sentAt(): Date {
    return new Date(this.#json.sent_at);
  }

  /** Set if the message has moved here because this is another queue's `deadLetterQueue`. */
  get origin(): MessageOrigin | undefined {
    return this.#json.origin && toCamelCase(this.#json.origin);
  }
}

/** One delivery of a message. Its methods resolve once the server has stored the action, or reject with `lease_lost`. */
export class Message<Body = unknown> extends StoredMessage<Body> {
  /** 1 for the first delivery. */
  readonly attempt: number;
  /** Whether the last two leases expired, so that the message may be one that crashes its worker. */
  readonly isolate: boolean;
  readonly #lease: Lease;

  /** @internal */
  constructor(lease: Lease, decoded: DecodedBody<Body>) {
    super(lease.json, decoded);
    this.attempt = lease.json.attempt;
    this.isolate = lease.json.isolate;
    this.#lease = lease;
  }

  /**
   * Fires when the handler should stop: its lease is lost, its `timeoutMs` has passed, or a `close` has stopped waiting
   * for it. Outside a worker, it fires only once a call has found the lease lost.
   */
  get signal(): AbortSignal {
    return this.#lease.signal;
  }

  /** Reports that the message is handled. */
  ack(): Promise<void> {
    return this.#lease.settle('ack');
  }

  /** Reports a failure. The message is retried, or becomes a dead letter after its last attempt. */
  async nack({ delayMs, reason, dead }: NackOptions = {}): Promise<void> {
    checkRange('delayMs', delayMs, 0, DELAY_MS_MAX);
    return this.#lease.settle('nack', { delay_ms: delayMs, reason: reason?.slice(0, REASON_LENGTH_MAX), dead });
  }

  /**
   * Moves the end of the lease to `leaseMs` from now. The default is the lease's first duration, which is also the
   * minimum in a worker's handler.
   */
  async extend(leaseMs?: number): Promise<void> {
    checkRange('leaseMs', leaseMs, 1, LEASE_MS_MAX);
    return this.#lease.extend(leaseMs);
  }

  /** Gives the message back without counting an attempt. */
  release(): Promise<void> {
    return this.#lease.settle('release');
  }
}

function thrower(error: Error): () => never {
  return () => {
    throw error;
  };
}
