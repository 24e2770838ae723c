/** Sends batches at a fixed rate, and consumes them at once. */
import assert from 'node:assert/strict';
import { pause } from '../../../../src/ts/sdk/base/waiting.js';
import type { CheckedQueue } from './checked_queue.js';

const BATCH_MAX = 250;
/** Batches are skipped while the messages of this many seconds are outstanding. */
const WINDOW_S = 10;
const RECEIVE_WAIT_MS = 2_000;
/** The share is low, because the faults often leave a store without a majority. */
const SHARE_MIN = 0.1;

/** What a steady load needs besides its queue. */
export interface SteadyOptions {
  readonly rate_per_s: number;
  readonly isFaultInProgress: () => boolean;
  readonly onViolation: (error: unknown) => void;
}

/** How much of a load has run. */
export interface Volume {
  /** The rate times the duration. It is set when the load ends. */
  planned: number;
  /** The confirmed messages that were sent while a fault was in progress. */
  met_faults: number;
}

/** Throws if so few messages have met the faults that the campaign says nothing about a cluster under load. */
export function checkVolume({ planned, met_faults }: Volume): void {
  const problem = `the load was too light: ${met_faults} of ${planned} planned messages met the faults`;
  assert(met_faults > 0 && met_faults >= SHARE_MIN * planned, problem);
}

/** A batch does not wait for the earlier ones, so a store that recovers meets a burst. It ends at a violation. */
export class SteadyLoad {
  readonly volume: Volume = { planned: 0, met_faults: 0 };
  readonly #queue: CheckedQueue;
  readonly #options: SteadyOptions;
  readonly #stopping = new AbortController();
  /** The unfinished batches, with the times at which they began. */
  readonly #batches = new Map<Promise<void>, number>();
  #loops: Promise<void>[] = [];

  constructor(queue: CheckedQueue, options: SteadyOptions) {
    this.#queue = queue;
    this.#options = options;
  }

  /** Sends and consumes until `stop` is called. */
  start(): void {
    this.#loops = [this.#watch(this.#produce()), this.#watch(this.#consume())];
  }

  /** Resolves once the batches that are at least `age_ms` old have ended. */
  async caughtUp(age_ms: number): Promise<void> {
    const old = [...this.#batches].filter(([, began_ms]) => performance.now() - began_ms >= age_ms);
    await Promise.all(old.map(([batch]) => batch));
  }

  /** Resolves once all requests have ended. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await Promise.all([...this.#loops, ...this.#batches.keys()]);
  }

  async #produce(): Promise<void> {
    const { rate_per_s } = this.#options;
    const { signal } = this.#stopping;
    const count = Math.min(rate_per_s, BATCH_MAX);
    const began_ms = performance.now();
    while (!signal.aborted) {
      const rest = pause((1_000 * count) / rate_per_s, signal);
      if (this.#queue.tracker.outstanding < WINDOW_S * rate_per_s) {
        const batch = this.#watch(this.#send(count));
        this.#batches.set(batch, performance.now());
        void batch.then(() => this.#batches.delete(batch));
      }
      await rest;
    }
    this.volume.planned = Math.round((rate_per_s * (performance.now() - began_ms)) / 1_000);
  }

  async #send(count: number): Promise<void> {
    const meets_fault = this.#options.isFaultInProgress();
    const confirmed = await this.#queue.send(count);
    if (meets_fault) this.volume.met_faults += confirmed;
  }

  async #consume(): Promise<void> {
    while (!this.#stopping.signal.aborted) await this.#queue.consume(RECEIVE_WAIT_MS);
  }

  #watch(work: Promise<void>): Promise<void> {
    return work.catch((error) => {
      this.#stopping.abort();
      this.#options.onViolation(error);
    });
  }
}
