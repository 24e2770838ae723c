/** A closed loop: a fixed number of operations is outstanding, and each that completes starts the next. */

import { LatencyHistogram } from '../common/latencies.js';
import type { LoopKey, Metrics } from './command.js';
import { LoopClock, type LoopTime } from './loop_time.js';

const WARM_UP_SHARE = 0.2;
/** With more operations outstanding, only one in `SAMPLE_STRIDE` is timed, because reading the clock is not free. */
const SAMPLE_ALL_MAX = 16;
/** A prime, so that the samples cover every position in a batch. */
const SAMPLE_STRIDE = 13;

/** The completion callback of an operation. */
export type Done = (error: Error | null) => void;

interface ClosedLoopOptions {
  readonly outstanding: number;
  readonly seconds: number;
  /** Starts one operation; `done` is called later. */
  readonly start: (done: Done) => void;
  /** Called when the measurement starts and when it ends. */
  readonly mark?: () => void;
}

/** Runs a warm-up and then the measurement. Resolves after all operations have completed. */
export function runClosedLoop(options: ClosedLoopOptions): Promise<Metrics<LoopKey>> {
  return new Promise((resolve, reject) => new ClosedLoop(options, resolve, reject).run());
}

class ClosedLoop {
  readonly #options: ClosedLoopOptions;
  readonly #resolve: (metrics: Metrics<LoopKey>) => void;
  readonly #reject: (error: Error) => void;
  readonly #stride: number;
  readonly #latencies = new LatencyHistogram();
  #started = 0;
  #completed = 0;
  #running = 0;
  #phase: 'warm-up' | 'measured' | 'ending' = 'warm-up';
  #until_ms = 0;
  #from_ms = 0;
  #from_completed = 0;
  #clock = new LoopClock();
  #measured: Metrics<LoopKey> | null = null;

  constructor(
    options: ClosedLoopOptions,
    resolve: (metrics: Metrics<LoopKey>) => void,
    reject: (error: Error) => void,
  ) {
    this.#options = options;
    this.#resolve = resolve;
    this.#reject = reject;
    this.#stride = options.outstanding <= SAMPLE_ALL_MAX ? 1 : SAMPLE_STRIDE;
  }

  run(): void {
    const { outstanding, seconds } = this.#options;
    this.#until_ms = performance.now() + seconds * 1000 * WARM_UP_SHARE;
    for (this.#running = 0; this.#running < outstanding; this.#running++) this.#begin();
  }

  readonly #next: Done = (error) => {
    if (error !== null) {
      this.#reject(error);
      return;
    }
    this.#completed++;
    if (this.#phase !== 'ending') {
      this.#begin();
      return;
    }
    this.#running--;
    if (this.#running === 0 && this.#measured !== null) this.#resolve(this.#measured);
  };

  #begin(): void {
    this.#started++;
    if (this.#started % this.#stride !== 0) {
      this.#options.start(this.#next);
      return;
    }
    const began_ms = performance.now();
    this.#options.start((error) => {
      const now_ms = performance.now();
      if (this.#phase === 'measured' && began_ms >= this.#from_ms) this.#latencies.record(now_ms - began_ms);
      if (now_ms >= this.#until_ms) this.#enterNextPhase(now_ms);
      this.#next(error);
    });
  }

  #enterNextPhase(now_ms: number): void {
    if (this.#phase === 'ending') return;
    this.#options.mark?.();
    if (this.#phase === 'measured') {
      this.#measured = this.#metrics(now_ms, this.#clock.read());
      this.#phase = 'ending';
      return;
    }
    this.#phase = 'measured';
    this.#from_ms = now_ms;
    this.#until_ms = now_ms + this.#options.seconds * 1000;
    this.#from_completed = this.#completed;
    this.#clock = new LoopClock();
  }

  #metrics(now_ms: number, time: LoopTime): Metrics<LoopKey> {
    const operations = this.#completed - this.#from_completed;
    return {
      per_s: (operations * 1000) / (now_ms - this.#from_ms),
      ...this.#latencies.microseconds(),
      loop_ns: time.loop_ns / operations,
      thread_cpu_ns: time.thread_cpu_ns / operations,
      process_cpu_ns: time.process_cpu_ns / operations,
    };
  }
}
