/** One call on a stream, from its first part to its last reply. */

import { FrameKind } from '../../common/stream_frames.js';
import type { Payloads } from '../../common/stream_payloads.js';
import { PROBLEM } from '../../common/stream_payloads.js';
import type { FramePart } from '../../common/stream_versions.js';
import { now, startTimeLimit } from '../clock.js';
import { abortError, PhxQueueError } from '../errors.js';
import { onAbort } from '../waiting.js';
import type { Attempt, Subscription } from './endpoint.js';
import { badReply, readContent, readReply } from './reply.js';

/** The server's clock may run faster than this one. A wait that it reports counts only with this share. */
const CLOCK_SHARE = 0.999;
/** How long an aborted subscription waits for its last reply, which may have messages. */
const CANCEL_MS = 1_000;
const NO_BYTES = Buffer.alloc(0);

/** The kind and the queue of a call. */
export interface CallName {
  readonly kind: number;
  readonly queue: string;
}

/** What a call needs of its stream. */
export interface CallHost {
  readonly url: string;
  /** Queues a part for the end of this turn of the event loop. */
  write(part: FramePart): void;
  /** Makes the stream call `takeCredit` before its next write. */
  offerCredit(call: StreamCall): void;
  /** Reports that the call's caller has its outcome. */
  release(call: StreamCall): void;
}

/** A call whose caller waits. A subscription has no time limit, because the heartbeats find a dead server. */
export class StreamCall {
  readonly id: number;
  readonly queue: string;
  readonly outcome: Promise<unknown>;
  readonly #host: CallHost;
  readonly #attempt: Attempt;
  /** Undefined if the payloads are JSON. */
  readonly #payloads: Payloads | undefined;
  readonly #subscription: Subscription | undefined;
  readonly #began_ms = now();
  /** The limits that the call has stated, with their times, from the one that the server has last referred to. */
  readonly #limits: { readonly limit: number; readonly sent_ms: number }[];
  /** The number of messages that the call has got. */
  #received = 0;
  #is_cancelled = false;
  #resolve: (reply: unknown) => void = ignore;
  #reject: (error: PhxQueueError) => void = ignore;
  #cancelLimit: () => void = ignore;
  readonly #forgetSignal: (() => void) | undefined;

  constructor(host: CallHost, id: number, queue: string, attempt: Attempt, payloads: Payloads | undefined) {
    const { timeout_ms, signal, receiving } = attempt;
    this.id = id;
    this.queue = queue;
    this.#host = host;
    this.#attempt = attempt;
    this.#payloads = payloads;
    this.#subscription = receiving?.subscription;
    this.#limits = [{ limit: receiving?.max ?? 0, sent_ms: this.#began_ms }];
    this.outcome = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    if (this.#subscription === undefined) {
      const expire = (): void => this.lose('timeout', `no reply within ${Math.round(timeout_ms)} ms`);
      this.#cancelLimit = startTimeLimit(expire, timeout_ms);
    } else if (payloads !== undefined) this.#subscription.onCredit = this.#onCredit;
    this.#forgetSignal = signal && onAbort(signal, () => this.#abort(signal));
  }

  /** Handles a reply. `must_move` asks a subscription to end, so that its next one can go to the leader. */
  onReply(part: FramePart, must_move: boolean): void {
    const { receiving } = this.#attempt;
    while (this.#limits.length > 1 && (this.#limits[0]?.limit ?? 0) < (part.limit ?? 0)) this.#limits.shift();
    const sent_ms = this.#limits[0]?.sent_ms ?? this.#began_ms;
    if (receiving !== undefined) {
      receiving.leased_ms = Math.min(now(), sent_ms + (part.waited_ms ?? 0) * CLOCK_SHARE);
      receiving.is_timed = Boolean(part.waited_ms);
    }
    const reply = this.#read(part);
    if (part.continues !== true || this.#subscription === undefined) {
      this.#finish();
      if (reply instanceof PhxQueueError) this.#reject(reply);
      else this.#resolve(reply);
      return;
    }
    const count = reply instanceof PhxQueueError ? 0 : this.#subscription.onDelivery(reply);
    this.#received += count;
    if (count === 0) this.lose('unreachable', 'the stream has a malformed delivery');
    else if (must_move) this.cancel();
    // The worker may have more free slots than it has offered, because one offer is at most a batch.
    else this.#onCredit();
  }

  /** Returns the part that states a subscription's new limit, if that has risen. */
  takeCredit(): FramePart | undefined {
    const limit = this.#received + (this.#subscription?.credit() ?? 0);
    if (this.#is_cancelled || limit <= this.#limit) return undefined;
    this.#limits.push({ limit, sent_ms: now() });
    return { id: this.id, kind: FrameKind.CREDIT, limit };
  }

  /** Asks the server to reply soon. */
  cancel(): void {
    if (!this.#is_cancelled) this.#host.write({ id: this.id, kind: FrameKind.CANCEL });
    this.#is_cancelled = true;
  }

  /** Gives up the call, because its reply will not come in time. */
  lose(code: string, problem: string): void {
    this.#abandon(new PhxQueueError(code, `${this.#host.url} (${problem})`, { retryable: true, outcomeUnknown: true }));
  }

  get #limit(): number {
    return this.#limits.at(-1)?.limit ?? 0;
  }

  readonly #onCredit = (): void => {
    if (this.#received + (this.#subscription?.credit() ?? 0) > this.#limit) this.#host.offerCredit(this);
  };

  #abort(signal: AbortSignal): void {
    const abandon = (): void => this.#abandon(abortError(signal, true));
    if (this.#subscription === undefined) abandon();
    else this.#cancelLimit = startTimeLimit(abandon, CANCEL_MS);
    this.cancel();
  }

  #abandon(error: PhxQueueError): void {
    this.#finish();
    this.cancel();
    // A subscription that has used up its credit cannot have missed a delivery.
    if (this.#subscription !== undefined && this.#received >= this.#limit) this.#resolve({ messages: [] });
    else this.#reject(error);
  }

  #finish(): void {
    const { receiving } = this.#attempt;
    if (receiving?.subscription !== undefined) {
      receiving.held_ms += now() - this.#began_ms;
      receiving.subscription.onCredit = undefined;
    }
    this.#cancelLimit();
    this.#forgetSignal?.();
    this.#host.release(this);
  }

  /** Returns the content of a reply, or the error that it reports. */
  #read({ status = 0, retry_after_ms, payload = NO_BYTES }: FramePart): unknown {
    const retry_after = retry_after_ms ? `${Math.ceil(retry_after_ms / 1_000)}` : undefined;
    const headers = { 'content-type': 'json', 'retry-after': retry_after };
    const head = { url: this.#host.url, method: 'POST', status, headers };
    if (this.#payloads === undefined) return readReply(head, payload.toString());
    const decoded = (status < 400 ? this.#payloads.reply : PROBLEM).decode(payload, 'client');
    return typeof decoded === 'string' ? badReply(head, 'a malformed payload') : readContent(head, decoded.value);
  }
}

function ignore(): void {}
