/** The weight of a new sample in a moving average. */
const WEIGHT = 0.2;
/** Lease enough ahead to keep the receiver busy for the duration of this many commits, within the limits below. */
const COMMITS = 4;
const WORK_MS = { min: 50, max: 250 };

/**
 * Estimates how many messages to lease before a request is free for them. A lease takes a commit, in which a fast
 * receiver would be idle. A slow receiver gets none ahead, so that no message waits here while a more urgent one arrives.
 */
export class Prefetch {
  #request_ms: number | undefined;
  #commit_ms = 0;

  /** Notes the duration of a successful request. */
  requestTook(elapsed_ms: number): void {
    this.#request_ms = average(this.#request_ms ?? elapsed_ms, elapsed_ms);
  }

  /** Notes the duration of a settlement. */
  commitTook(elapsed_ms: number): void {
    this.#commit_ms = average(this.#commit_ms, elapsed_ms);
  }

  /** Leases nothing ahead until the next success. */
  reset(): void {
    this.#request_ms = undefined;
  }

  /** The number of messages to lease ahead. */
  count(concurrency: number): number {
    if (this.#request_ms === undefined) return 0;
    const work_ms = Math.min(Math.max(COMMITS * this.#commit_ms, WORK_MS.min), WORK_MS.max);
    return concurrency * Math.floor(work_ms / this.#request_ms);
  }
}

function average(before: number, sample: number): number {
  return before + WEIGHT * (sample - before);
}
