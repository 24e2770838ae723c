const SAMPLE_MS = 1_000;
const SAMPLE_BYTES = 1024 * 1024;
/**
 * Above this count, every other sample is dropped. Old samples are thinned repeatedly, so the gap between the oldest
 * ones grows to about 2% of the time that the timeline covers.
 */
const SAMPLES_MAX = 8_192;

interface Sample {
  readonly instance: number;
  /** All items before `instance` were appended at or before this time. */
  readonly timestamp_ms: number;
  /** Total size of the items before `instance`. */
  readonly bytes: number;
}

/**
 * Maps an age or a size to an instance of a Paxos group, for the retention limits. It samples the appends about once
 * per second or MiB. Each replica keeps its own timeline, and rebuilds it from its log after a restart.
 */
export class Timeline {
  #samples: Sample[] = [];
  #newest_ms = 0;
  #bytes = 0;

  /** Number of samples. */
  get samples(): number {
    return this.#samples.length;
  }

  /** The latest time of an append, or 0. */
  get newest_ms(): number {
    return this.#newest_ms;
  }

  /** The size of all recorded appends. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Records an append. `instance` must not decrease. A timestamp that goes backwards counts as the newest one seen. */
  note(instance: number, timestamp_ms: number, bytes: number): void {
    this.#newest_ms = Math.max(this.#newest_ms, timestamp_ms);
    const last = this.#samples.at(-1);
    const is_due =
      last === undefined ||
      (instance > last.instance &&
        (this.#newest_ms - last.timestamp_ms >= SAMPLE_MS || this.#bytes - last.bytes >= SAMPLE_BYTES));
    if (is_due) this.#samples.push({ instance, timestamp_ms: this.#newest_ms, bytes: this.#bytes });
    if (this.#samples.length > SAMPLES_MAX) this.#samples = this.#samples.filter((_, i) => i % 2 === 0);
    this.#bytes += bytes;
  }

  /** The first instance that may hold items appended after `timestamp_ms`, or 0 if all instances may. */
  firstAfter(timestamp_ms: number): number {
    return this.#samples.findLast((sample) => sample.timestamp_ms <= timestamp_ms)?.instance ?? 0;
  }

  /** The instance at which the newest `bytes` bytes of items begin, rounded down to a sample. 0 if there are fewer. */
  firstOfNewest(bytes: number): number {
    return this.#samples.findLast((sample) => this.#bytes - sample.bytes >= bytes)?.instance ?? 0;
  }

  /** The size of the appends from `instance` on, rounded up to a sample. 0 for Infinity. */
  bytesFrom(instance: number): number {
    if (instance === Number.POSITIVE_INFINITY) return 0;
    return this.#bytes - (this.#samples.findLast((sample) => sample.instance <= instance)?.bytes ?? 0);
  }

  /** The first sampled instance that lies at least `bytes` after `instance`, or Infinity if there is none. */
  instanceAfter(instance: number, bytes: number): number {
    const end = this.#bytes - this.bytesFrom(instance) + bytes;
    const found = this.#samples.find((sample) => sample.instance > instance && sample.bytes >= end);
    return found?.instance ?? Number.POSITIVE_INFINITY;
  }

  /** Drops the samples that no query about `instance` or later instances needs. */
  forgetBefore(instance: number): void {
    const at = this.#samples.findLastIndex((sample) => sample.instance <= instance);
    if (at > 0) this.#samples.splice(0, at);
  }
}
