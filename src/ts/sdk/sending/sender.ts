/** Collects the concurrent sends to one queue into requests, and keeps the order of each key. */

import { randomUUID } from 'node:crypto';
import { WINDOW_MESSAGES_MAX } from '../../common/api_limits.js';
import { abortError, PhxQueueError } from '../errors.js';
import { BATCH_MESSAGES_MAX } from '../limits.js';
import type { Transport } from '../transport/transport.js';
import { ConditionVariable, onAbort, oncePerTurn } from '../waiting.js';
import type { Outgoing } from './outgoing.js';
import { type PendingSend, type SentMessage, sendRequest } from './send_request.js';

/** The most requests in progress. Sends that arrive meanwhile form the next request. */
const REQUESTS_MAX = 4;
/** The size of the messages in a request. It stays within the server's limits even if JSON escapes every byte. */
const REQUEST_BYTES_MAX = 4 * 1024 * 1024;
/** The size of the unfinished sends from which further calls fail. */
const BUFFER_BYTES_MAX = 256 * 1024 * 1024;
/** The memory that an unfinished send needs besides its content. */
const SEND_OVERHEAD_BYTES = 512;

/** The outcome of each message of a call. */
export type Outcomes = Promise<SentMessage>[];

/**
 * Sends messages in the order of the calls. A key is in at most one unfinished request, because two requests can
 * overtake each other.
 */
export class QueueSender {
  readonly #transport: Transport;
  readonly #path: string;
  readonly #producer_id = randomUUID();
  readonly #changes = new ConditionVariable();
  readonly #schedule = oncePerTurn(() => this.#flush());
  readonly #waiting: PendingSend[] = [];
  /** The first sequence numbers of the unfinished requests, ascending. */
  readonly #open = new Set<number>();
  readonly #busy_keys = new Set<string | undefined>();
  #next_sequence = 1;
  #buffered_bytes = 0;
  /** Resolves once the calls that wait for an asynchronous schema have joined `#waiting`. */
  #validations: Promise<unknown> | undefined;
  /** Whether a request that was given up could still arrive. Only a later `settled_below` shuts it out. */
  #must_drain = false;

  constructor(transport: Transport, path: string) {
    this.#transport = transport;
    this.#path = path;
  }

  /** Accepts all of the messages or none. A call whose messages are not checked yet keeps its place in the order. */
  add(
    messages: readonly Outgoing[] | Promise<readonly Outgoing[]>,
    signal?: AbortSignal,
  ): Outcomes | Promise<Outcomes> {
    if (this.#validations === undefined && !(messages instanceof Promise)) return this.#accept(messages, signal);
    const accepted = Promise.allSettled([messages, this.#validations]).then(async () =>
      this.#accept(await messages, signal),
    );
    const validations = Promise.allSettled([accepted]).then(() => {
      if (this.#validations === validations) this.#validations = undefined;
      this.#changes.notify();
    });
    this.#validations = validations;
    return accepted;
  }

  /** Resolves once every call has its outcome. */
  drain(): Promise<void> {
    return this.#changes.until(() => this.#validations === undefined && this.#buffered_bytes === 0);
  }

  #accept(messages: readonly Outgoing[], signal: AbortSignal | undefined): Outcomes {
    if (signal?.aborted) throw abortError(signal);
    if (this.#buffered_bytes >= BUFFER_BYTES_MAX) {
      const problem = `unfinished sends fill the client's buffer of ${BUFFER_BYTES_MAX} bytes: await some of them first`;
      throw new PhxQueueError('buffer_full', problem, { retryable: true });
    }
    const until_ms = performance.now() + this.#transport.timeout_ms;
    this.#schedule();
    return messages.map((message) => this.#push(message, until_ms, signal));
  }

  #push({ json, bytes }: Outgoing, until_ms: number, signal: AbortSignal | undefined): Promise<SentMessage> {
    let cancel = (): void => undefined;
    const outcome = new Promise<SentMessage>((resolve, reject) => {
      const send: PendingSend = { json, bytes, until_ms, resolve, reject, state: 'waiting', error: undefined };
      this.#waiting.push(send);
      this.#buffered_bytes += bytes + SEND_OVERHEAD_BYTES;
      if (signal === undefined) return;
      cancel = onAbort(signal, () => {
        if (send.state === 'waiting') send.state = 'aborted';
        reject(abortError(signal, send.state !== 'aborted'));
      });
    });
    return signal === undefined ? outcome : outcome.finally(cancel);
  }

  #flush(): void {
    if (this.#open.size === 0) this.#must_drain = false;
    while (this.#open.size < REQUESTS_MAX && !this.#must_drain) {
      const [settled_below = this.#next_sequence] = this.#open;
      const sends = this.#take(Math.min(BATCH_MESSAGES_MAX, settled_below + WINDOW_MESSAGES_MAX - this.#next_sequence));
      if (sends.length === 0) break;
      void this.#send(sends, settled_below);
    }
    this.#changes.notify();
  }

  /** Removes the messages of the next request from the front of `#waiting`. */
  #take(count_max: number): PendingSend[] {
    const now_ms = performance.now();
    const sends: PendingSend[] = [];
    let [passed, bytes] = [0, 0];
    for (const send of this.#waiting) {
      if (send.state === 'aborted' || send.until_ms <= now_ms) {
        const problem = `the message waited ${this.#transport.timeout_ms} ms for earlier sends, and was not sent`;
        send.reject(new PhxQueueError('timeout', problem, { retryable: true }));
        this.#buffered_bytes -= send.bytes + SEND_OVERHEAD_BYTES;
      } else {
        bytes += send.bytes;
        if (sends.length === count_max || bytes > REQUEST_BYTES_MAX || this.#busy_keys.has(send.json.key)) break;
        send.state = 'sending';
        sends.push(send);
      }
      passed += 1;
    }
    this.#waiting.splice(0, passed);
    return sends;
  }

  async #send(sends: readonly PendingSend[], settled_below: number): Promise<void> {
    const first = this.#next_sequence;
    this.#next_sequence += sends.length;
    this.#open.add(first);
    for (const { json } of sends) if (json.key !== undefined) this.#busy_keys.add(json.key);
    const until_ms = sends.at(-1)?.until_ms ?? 0;
    const target = { transport: this.#transport, path: this.#path, producer_id: this.#producer_id };
    await sendRequest({ settled_below, until_ms, ...target }, sends, first);
    for (const { json, bytes, error, reject } of sends) {
      this.#busy_keys.delete(json.key);
      this.#buffered_bytes -= bytes + SEND_OVERHEAD_BYTES;
      if (error === undefined) continue;
      this.#must_drain ||= error.outcomeUnknown;
      reject(error);
    }
    this.#open.delete(first);
    this.#schedule();
  }
}
