/** Collects the concurrent acks, nacks, extensions or releases of one queue into requests. */

import { Backoff } from '../../common/backoff.js';
import { now } from '../clock.js';
import { asPhxQueueError, fromProblem, isTransient, type PhxQueueError, withOutcome } from '../errors.js';
import { BATCH_MESSAGES_MAX } from '../limits.js';
import { RETRY_BACKOFF, type Transport } from '../transport/transport.js';
import { ConditionVariable, oncePerTurn, pause } from '../waiting.js';
import { type ResultJson, resultsOf } from '../wire.js';

/** The most requests in progress. Receipts that arrive meanwhile form the next request. */
const REQUESTS_MAX = 4;
/** The size of the `acks` of a request that has more than one. It is below the default limit of nginx. */
const ACKS_BYTES_MAX = 512 * 1024;

interface Pending {
  readonly receipt: string;
  /** The fields that an ack has besides its receipt, and their size as JSON. */
  readonly own_fields: object | undefined;
  readonly bytes: number;
  readonly resolve: () => void;
  readonly reject: (error: PhxQueueError) => void;
  readonly onFailure: (error: PhxQueueError) => void;
  readonly onResult: ((result: ResultJson) => void) | undefined;
  /** Whether an earlier attempt may have taken effect. */
  is_unknown: boolean;
}

/** The receipts that can share a request, because they have the same other fields. */
interface Batch {
  readonly fields: object | undefined;
  readonly pending: Pending[];
  until_ms: number;
}

/** Sends receipts to one route. The server answers a repeated request as it did the first, so retries are safe. */
export class Settler {
  readonly #transport: Transport;
  readonly #path: string;
  readonly #changes = new ConditionVariable();
  readonly #schedule = oncePerTurn(() => this.#flush());
  /** By the JSON of their fields. */
  readonly #waiting = new Map<string, Batch>();
  #requests = 0;

  constructor(transport: Transport, path: string) {
    this.#transport = transport;
    this.#path = path;
  }

  /**
   * Resolves once the action is durable. `fields` are the request's other fields, or an ack's own. `onFailure` runs before a rejection,
   * which spares each message the promise of a `catch`. `onResult` gets the server's result of a success.
   */
  add(
    receipt: string,
    fields: object | undefined,
    onFailure: (error: PhxQueueError) => void,
    onResult?: (result: ResultJson) => void,
  ): Promise<void> {
    const text = fields === undefined ? '' : JSON.stringify(fields);
    const own_fields = fields !== undefined && this.#path.endsWith('/ack') ? fields : undefined;
    // A full store refuses a request that has sends, which must not hold up the acks without any.
    const kind = own_fields !== undefined && 'send' in own_fields ? 'acks with sends' : 'acks';
    const [key, bytes] = own_fields === undefined ? [text, 0] : [kind, Buffer.byteLength(text)];
    const batch = this.#waiting.get(key) ?? {
      fields: own_fields === undefined ? fields : undefined,
      pending: [],
      until_ms: 0,
    };
    batch.until_ms = now() + this.#transport.timeout_ms;
    this.#waiting.set(key, batch);
    this.#schedule();
    return new Promise((resolve, reject) =>
      batch.pending.push({ receipt, own_fields, bytes, resolve, reject, onFailure, onResult, is_unknown: false }),
    );
  }

  /** Resolves once every call has its outcome. */
  drain(): Promise<void> {
    return this.#changes.until(() => this.#requests === 0 && this.#waiting.size === 0);
  }

  #flush(): void {
    for (const [key, batch] of this.#waiting) {
      if (this.#requests === REQUESTS_MAX) break;
      void this.#send(batch, batch.pending.splice(0, requestLength(batch.pending)));
      // The rest of a large batch goes to the back, so that it cannot starve the others.
      this.#waiting.delete(key);
      if (batch.pending.length > 0) this.#waiting.set(key, batch);
    }
    this.#changes.notify();
  }

  async #send({ fields, until_ms }: Batch, all: readonly Pending[]): Promise<void> {
    this.#requests += 1;
    const backoff = new Backoff(RETRY_BACKOFF);
    let open = all;
    try {
      while (open.length > 0) {
        const body =
          open[0]?.own_fields === undefined
            ? { receipts: open.map(({ receipt }) => receipt), ...fields }
            : { acks: open.map(({ receipt, own_fields }) => ({ receipt, ...own_fields })) };
        const options = { body, repeatable: true, timeoutMs: until_ms - now() };
        const results = resultsOf(await this.#transport.request('POST', this.#path, options), open.length, 'ok');
        const pause_ms = backoff.next();
        const has_time = now() + pause_ms < until_ms;
        open = open.filter((pending, at) => {
          const problem = results[at]?.error;
          if (problem === undefined) pending.onResult?.(results[at] ?? {});
          if (problem === undefined) return pending.resolve();
          pending.is_unknown ||= problem.outcome_unknown === true;
          if (has_time && isTransient(problem)) return true;
          return fail(pending, fromProblem(problem));
        });
        if (open.length > 0) await pause(pause_ms);
      }
    } catch (caught) {
      const error = asPhxQueueError(caught);
      // One ack, such as one that may not send to a queue, must not fail the others of its request.
      const culprit = open[Number(/^acks\[(\d+)]/.exec(error.field ?? '')?.[1])];
      for (const pending of culprit === undefined ? open : [culprit]) fail(pending, error);
      const others = culprit === undefined ? [] : open.filter((pending) => pending !== culprit);
      for (const pending of others) pending.is_unknown ||= error.outcomeUnknown;
      if (others.length > 0) void this.#send({ fields, until_ms, pending: [] }, others);
    }
    this.#requests -= 1;
    this.#schedule();
  }
}

/** How many of the waiting receipts fit into one request. */
function requestLength(pending: readonly Pending[]): number {
  let [length, bytes] = [0, 0];
  for (const each of pending) {
    bytes += each.bytes;
    if (length === BATCH_MESSAGES_MAX || (length > 0 && bytes > ACKS_BYTES_MAX)) break;
    length += 1;
  }
  return length;
}

function fail({ onFailure, reject, is_unknown }: Pending, cause: PhxQueueError): void {
  const error = withOutcome(cause, is_unknown || cause.outcomeUnknown);
  onFailure(error);
  reject(error);
}
