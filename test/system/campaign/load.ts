/** Repeats the cycles of one workload, and reports what it throws. */

import { pause } from '../../../src/ts/sdk/base/waiting.js';
import type { Random } from '../../support/random.js';
import type { Findings } from './findings.js';
import { inTurns } from './machines/namespace.js';
import { stretched } from './slowdown.js';
import type { Workload } from './workload.js';

/** Keeps the workloads light, so that the machine has time for the restarts. */
const REST_FACTOR = 2;
/** The workloads take turns, so that the load adapts to a slow machine. Each of these runs one cycle at a time. */
const TURNS = [inTurns(), inTurns(), inTurns()];
let loads_made = 0;

/** A running workload. It ends at its first violation, because its totals mean nothing afterwards. */
export class Load {
  readonly name: string;
  /** The number of finished cycles. */
  cycles = 0;
  readonly #workload: Workload;
  readonly #findings: Findings;
  readonly #stopping = new AbortController();
  #cycle: Promise<void> = Promise.resolve();
  #running: Promise<void> = Promise.resolve();
  #cycle_began_ms = 0;
  #has_failed = false;
  readonly #inTurn = TURNS[loads_made++ % TURNS.length] ?? inTurns();

  constructor(name: string, workload: Workload, findings: Findings) {
    this.name = name;
    this.#workload = workload;
    this.#findings = findings;
  }

  /** Runs cycles until `stop` is called. */
  start(random: Random): void {
    this.#running = this.#run(random);
  }

  async #run(random: Random): Promise<void> {
    const { signal } = this.#stopping;
    while (!signal.aborted && !this.#has_failed) {
      await this.#inTurn(async () => {
        // Every workload runs at least once.
        if (signal.aborted && this.cycles > 0) return;
        this.#cycle_began_ms = performance.now();
        this.#cycle = this.#attempt(async () => {
          await this.#workload.cycle(`${this.name}-${this.cycles}`);
          this.cycles += 1;
        });
        await this.#cycle;
      });
      await pause(random.between(0, 2 * REST_FACTOR * stretched(this.#workload.rest_ms)), signal);
    }
  }

  /** Resolves once the current cycle has ended, or at once if it is younger than `age_ms`. */
  async caughtUp(age_ms: number): Promise<void> {
    if (performance.now() - this.#cycle_began_ms >= age_ms) await this.#cycle;
  }

  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#running;
    await this.#attempt(() => this.#workload.stop?.());
  }

  async check(): Promise<void> {
    if (!this.#has_failed) await this.#attempt(() => this.#workload.check?.(this.cycles));
  }

  async #attempt(action: () => Promise<void> | undefined): Promise<void> {
    try {
      await action();
    } catch (error) {
      this.#has_failed = true;
      this.#findings.report(`${this.name} after ${this.cycles} cycles`, error);
    }
  }
}
