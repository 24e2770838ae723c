import type { Topic } from '../../config/schema.js';

const MEBIBYTE = 1024 * 1024;
/** Workers differ by up to this much, in percent, so that they do not leave all at once. */
const SPREAD_PERCENT = 20;

/** How large a worker process may grow and how long it may live; the topic says so. */
export class WorkerLimits {
  readonly #memory_mib: number;
  readonly #age_s: number;

  /** `index`: which worker of the consumer it is. */
  constructor(topic: Topic, index: number) {
    const spread = 1 + (index % SPREAD_PERCENT) / 100;
    this.#memory_mib = topic.consumer_max_mem_size_mb_per_proc * spread;
    // A round is as long as the interval of the queue locks, whether these are used or not.
    this.#age_s = topic.consumer_max_loop_per_proc * spread * topic.consumer_lock_interval_s;
  }

  /** What the worker does that it must not; null if nothing. */
  exceeded(memory_bytes: number, age_s: number): string | null {
    const memory_mib = Math.round(memory_bytes / MEBIBYTE);
    if (this.#memory_mib > 0 && memory_mib > this.#memory_mib) {
      return `holds ${memory_mib} MiB, more than ${Math.round(this.#memory_mib)}`;
    }
    if (this.#age_s > 0 && age_s > this.#age_s) {
      return `has run for ${Math.round(age_s)} s, longer than ${Math.round(this.#age_s)}`;
    }
    return null;
  }
}
