import type { Environment } from '../../../common/time/environment.js';
import { BURST_MS } from '../../../protocol/queues/limits.js';
import type { WorkerName } from './worker_reporter.js';

/** How long messages wait for other workers, although a worker that has had its share could take them. */
const HOLD_MS = 20;

/** Remembers what workers have taken of a burst before their channels closed, so that they get no second share. */
export class ChannelShares {
  readonly #environment: Environment;
  /** Oldest first. All receives of a subscription have the same `WorkerName` object. */
  readonly #taken = new Map<WorkerName, { readonly count: number; readonly until_ms: number }>();
  #total = 0;
  #is_holding = false;

  constructor(environment: Environment) {
    this.#environment = environment;
  }

  /** Records that a worker's channels have closed after taking this many messages. */
  record(worker: WorkerName, count: number): void {
    this.#expire();
    this.#delete(worker);
    this.#taken.set(worker, { count, until_ms: this.#environment.monotonic_ms() + BURST_MS });
    this.#total += count;
  }

  /** The rest of a worker's share, if `workers` divide `ready` further messages. Infinity if it has had no channels. */
  remainder(worker: WorkerName | undefined, ready: number, workers: number): number {
    this.#expire();
    const taken = worker && this.#taken.get(worker);
    return taken === undefined ? Number.POSITIVE_INFINITY : Math.ceil((ready + this.#total) / workers) - taken.count;
  }

  /** Forgets all shares after `HOLD_MS`, and then calls `onForgotten`. Further calls until then have no effect. */
  forgetSoon(onForgotten: () => void): void {
    if (this.#is_holding) return;
    this.#is_holding = true;
    this.#environment.after(HOLD_MS, () => {
      this.#is_holding = false;
      this.#taken.clear();
      this.#total = 0;
      onForgotten();
    });
  }

  #expire(): void {
    for (const [worker, { until_ms }] of this.#taken) {
      if (this.#environment.monotonic_ms() < until_ms) return;
      this.#delete(worker);
    }
  }

  #delete(worker: WorkerName): void {
    this.#total -= this.#taken.get(worker)?.count ?? 0;
    this.#taken.delete(worker);
  }
}
