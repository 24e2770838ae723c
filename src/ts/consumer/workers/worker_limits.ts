import type { Topic } from '../../config/schema.js';

const MEBIBYTE = 1024 * 1024;
/** The limits of workers differ by up to this percentage, so that they do not all restart at once. */
const SPREAD_PERCENT = 20;

/** The memory and age limits of a worker process, from the topic's configuration. A limit of 0 is disabled. */
export class WorkerLimits {
  readonly #memory_mib: number;
  readonly #age_s: number;

  /** `index` is the worker's number within its consumer. */
  constructor(topic: Topic, index: number) {
    const spread = 1 + (index % SPREAD_PERCENT) / 100;
    this.#memory_mib = topic.consumer_max_mem_size_mb_per_proc * spread;
    // The configuration gives the age limit as a number of loops. One loop counts as `consumer_lock_interval_s`
    // seconds, whether or not locks are used.
    this.#age_s = topic.consumer_max_loop_per_proc * spread * topic.consumer_lock_interval_s;
  }

  /** Describes the limit that the worker exceeds, or returns null. */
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
