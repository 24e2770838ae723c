/** Repeats the cycles of one workload, and reports what it throws. */

import { pause } from '../../src/ts/sdk/waiting.js';
import type { Random } from '../sim/random.js';
import type { Findings } from './findings.js';
import { stretched } from './slowdown.js';
import { eventually, type Workload } from './workload.js';

/** A running workload. It ends at its first violation, because its totals mean nothing afterwards. */
export class Load {
  readonly name: string;
  /** The number of finished cycles. */
  cycles = 0;
  readonly #workload: Workload;
  readonly #findings: Findings;
  readonly #stopping = new AbortController();
  #cycle: Promise<void> = Promise.resolve();
  #cycle_began_ms = 0;
  #cycles_before_round = 0;
  #has_failed = false;

  constructor(name: string, workload: Workload, findings: Findings) {
    this.name = name;
    this.#workload = workload;
    this.#findings = findings;
  }

  /** Runs cycles until `stop` is called. */
  async run(random: Random): Promise<void> {
    const { signal } = this.#stopping;
    while (!signal.aborted && !this.#has_failed) {
      this.#cycle_began_ms = performance.now();
      this.#cycle = this.#attempt(async () => {
        await this.#workload.cycle(`${this.name}-${this.cycles}`);
        this.cycles += 1;
      });
      await this.#cycle;
      await pause(random.between(0, 2 * stretched(this.#workload.rest_ms)), signal);
    }
  }

  /** Resolves once the current cycle has ended, or at once if it is younger than `age_ms`. */
  async caughtUp(age_ms: number): Promise<void> {
    if (performance.now() - this.#cycle_began_ms >= age_ms) await this.#cycle;
  }

  /**
   * Demands a finished cycle from each round of faults. It also awaits the current one, because the next failover could
   * free a message that is stuck, and so hide it.
   */
  async endRound(): Promise<void> {
    await this.#cycle;
    await eventually(`${this.name} makes progress`, () => this.#has_failed || this.cycles > this.#cycles_before_round);
    this.#cycles_before_round = this.cycles;
  }

  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#cycle;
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
