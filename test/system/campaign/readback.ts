/** Reads how messages have ended, although a full disk makes a store drop its history and omit results. */
import assert from 'node:assert/strict';
import { PhxQueueError, type Queue } from '../../../src/ts/client.js';
import type { Deliveries } from './deliveries.js';
import { PATIENT, tolerate } from './workload.js';

/** What a handler returns in place of another message's result or outcome that it could not read. */
export const OMITTED = 'omitted';

/** The sources of a `Readback`, apart from the queues. */
export interface Evidence {
  readonly deliveries: Pick<Deliveries, 'of' | 'resultOf'>;
  /** Returns a function that says whether a node has reported a full disk at any time since this call. */
  watchDisks(): () => boolean;
  /** Resolves once the nodes have had time to report a disk that is full now. */
  untilDisksReported(): Promise<void>;
  /** Counts a read that a full disk has excused. */
  onExcused(): void;
}

/**
 * The reads that follow a send. Create it right before the send. It excuses a missing answer only if a disk has been
 * full since then, and a missing result only if a handler has recorded it. The workload's `check` must assert exact
 * counts, which prove that the message also ended in the store.
 */
export class Readback {
  readonly #evidence: Evidence;
  readonly #hasReport: () => boolean;

  constructor(evidence: Evidence) {
    this.#evidence = evidence;
    this.#hasReport = evidence.watchDisks();
  }

  /** Waits for the result of a message. `running_id` is the message that runs in its place. */
  async result(queue: Pick<Queue<string>, 'name' | 'result'>, id: string, running_id = id): Promise<unknown> {
    try {
      return await queue.result(id, PATIENT);
    } catch (error) {
      await this.#excuseError(error, ['message_not_found', 'result_omitted']);
      // A replaced message is history at once, so it can be dropped before its replacement has run.
      if (running_id !== id) return this.result(queue, running_id);
      const recorded = this.#evidence.deliveries.resultOf(queue.name, id);
      if (recorded !== undefined) return recorded;
      throw new Error(`${id} has no result, and no handler has finished it`, { cause: error });
    }
  }

  /** Waits for the outcome of a message. Resolves to undefined if a full disk has dropped it. */
  outcome(queue: Queue<string>, id: string): Promise<string | undefined> {
    return this.unlessDropped(async () => {
      await queue.result(id, PATIENT).catch(tolerate('message_failed', 'result_omitted'));
      return (await queue.get(id)).groups[0]?.outcome ?? assert.fail(`${id} has no outcome after the wait for it`);
    });
  }

  /** Asserts the outcome of a message that no handler finishes. If it has been dropped, only the counts show it. */
  async assertOutcome(queue: Queue<string>, id: string, expected: string): Promise<void> {
    assert.equal((await this.outcome(queue, id)) ?? expected, expected);
  }

  /** Makes a call that names a message. Resolves to undefined if a full disk has dropped the message. */
  async unlessDropped<Result>(call: () => Promise<Result>): Promise<Result | undefined> {
    try {
      return await call();
    } catch (error) {
      await this.#excuseError(error, ['message_not_found']);
      return undefined;
    }
  }

  /** Asserts what a handler has read about the message `token`, which a handler of `queue` echoes. */
  async assertRelayed(actual: unknown, queue: string, token: string, expected = token): Promise<void> {
    if (actual === OMITTED) {
      await this.excuse(`the result of ${token} is missing`);
      assert(this.#evidence.deliveries.of(`${queue}/default`).has(token), `no handler has received ${token}`);
    } else assert.equal(actual, expected);
  }

  /** Rejects unless a full disk explains a gap in the history. */
  async excuse(problem: string): Promise<void> {
    assert(await this.#hadFullDisk(), `${problem}, but no disk has been full since the send`);
    this.#evidence.onExcused();
  }

  async #excuseError(error: unknown, codes: readonly string[]): Promise<void> {
    if (!(error instanceof PhxQueueError && codes.includes(error.code) && (await this.#hadFullDisk()))) throw error;
    this.#evidence.onExcused();
  }

  /** A store omits results as soon as its disk is full, but logs that only at its next check. */
  async #hadFullDisk(): Promise<boolean> {
    if (!this.#hasReport()) await this.#evidence.untilDisksReported();
    return this.#hasReport();
  }
}
