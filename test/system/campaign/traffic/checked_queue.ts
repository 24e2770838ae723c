/** Sends and consumes batches with the SDK, and shows each result to a tracker. */
import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';
import { PhxQueueError, type Queue, SendBatchError } from '../../../../src/ts/client.js';
import { outcomeOfFailure } from '../refusals.js';
import { assertCounts, eventually } from '../workload.js';
import { type Outcome, Tracker } from './tracker.js';

const RECEIVE_MAX = 1_000;
const RETRY_MS = 200;

/** A queue whose every message is checked. Its methods reject at a violation. */
export class CheckedQueue {
  readonly tracker: Tracker;
  readonly #queue: Queue<string>;

  constructor(queue: Queue<string>, keys: number) {
    this.#queue = queue;
    this.tracker = new Tracker(keys);
  }

  /** Sends a batch, and resolves to the number of confirmations. No `dedupId` hides a mistake in the SDK's retries. */
  async send(count: number): Promise<number> {
    const sends = Array.from({ length: count }, () => this.tracker.next());
    const outcomesOf = (error: unknown): Outcome[] =>
      error instanceof SendBatchError
        ? error.results.map((result) => (result instanceof PhxQueueError ? outcomeOfFailure(result) : result))
        : sends.map(() => outcomeOfFailure(error));
    const messages = sends.map(({ key, body }) => ({ key, body }));
    const outcomes: Outcome[] = await this.#queue.sendBatch(messages).catch(outcomesOf);
    for (const [at, send] of sends.entries()) this.tracker.settle(send, outcomes[at] ?? assert.fail('no result'));
    return outcomes.filter((outcome) => typeof outcome !== 'string').length;
  }

  /** Receives and acknowledges a batch, and resolves to its size. Calls must not overlap. */
  async consume(waitMs: number): Promise<number> {
    const messages = (await this.#queue.receive({ max: RECEIVE_MAX, waitMs }).catch(backOff)) ?? [];
    for (const message of messages) this.tracker.deliver(message);
    await Promise.all(messages.map((message) => message.ack().then(() => this.tracker.acknowledge(message), backOff)));
    return messages.length;
  }

  /** Consumes all that the queue has, and checks the totals. All other calls must have ended. */
  async drain(): Promise<void> {
    const isEmpty = async (): Promise<boolean> => {
      if ((await this.consume(RETRY_MS)) > 0) return false;
      const { groups } = await this.#queue.info();
      return groups.every(({ ready, inFlight, delayed }) => ready === 0 && inFlight === 0 && delayed === 0);
    };
    await eventually(`${this.#queue.name} has drained`, isEmpty, 0);
    this.tracker.checkDrained();
    await assertCounts(this.#queue, { sent: this.tracker.counts.delivered });
  }
}

/** A fault may fail a receive or an ack. Its messages then come again. */
async function backOff(error: unknown): Promise<undefined> {
  if (!(error instanceof PhxQueueError && (error.retryable || error.code === 'lease_lost'))) throw error;
  return delay(RETRY_MS, undefined);
}
