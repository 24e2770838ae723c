/** The number of samples from which the rate is computed. */
const SAMPLES = { min: 3, usual: 6, max: 18 } as const;
/** More samples than usual are kept until they cover this time, because a slow disk confirms in bursts. */
const COVERED_MS = 6_000;
/** A sample lasts at least this fraction of a send's time limit. */
const SAMPLE_FRACTION = 1 / 30;
/** A backlog must drain within this fraction of a send's time limit. */
const DRAIN_FRACTION = 0.9;
/** New sends may always replace this fraction of the confirmed ones, so that a falling estimate never refuses all. */
const REFILL_FRACTION = 0.75;
/** The longest measured margin of `neededMs`. A gateway's first attempt ends after this time. */
const NEEDED_MS_MAX = 3_000;

interface Sample {
  duration_ms: number;
  messages: number;
  bytes: number;
}

/** Measures how fast a sender's backlog drains, so that the sender can refuse at once what it could not send in time. */
export class DrainRate {
  readonly #timeout_ms: number;
  readonly #samples_max: number;
  #samples: Sample[] = [];
  /** The sample in progress, and when it began. */
  #current: Sample | undefined;
  #began_ms = 0;
  /** The sum of the samples that count, once there are enough. */
  #total: Sample | undefined;
  /** The number of sends that may join the backlog whatever its length. */
  #credit = 0;

  /** `timeout_ms` is the usual time limit of a send. */
  constructor(timeout_ms: number) {
    this.#timeout_ms = timeout_ms;
    const covering = Math.round(COVERED_MS / (SAMPLE_FRACTION * timeout_ms));
    this.#samples_max = Math.min(Math.max(covering, SAMPLES.usual), SAMPLES.max);
  }

  /**
   * Under a backlog, a send with less time left than this would probably end with an unknown outcome. Without an estimate
   * the margin is generous, because requests that all time out would never give one.
   */
  neededMs(latency_ms: number): number {
    if (!Number.isFinite(this.#timeout_ms)) return 0;
    if (this.#total === undefined) return (1 - DRAIN_FRACTION) * this.#timeout_ms;
    return Math.min(2 * latency_ms, NEEDED_MS_MAX, this.#timeout_ms / 4);
  }

  /** Records a confirmation that has arrived while further messages were waiting for their turn. */
  record(messages: number, bytes: number, now_ms: number): void {
    this.#credit = Math.min(this.#credit + REFILL_FRACTION * messages, this.#total?.messages ?? 0);
    const current = this.#current;
    if (current !== undefined) {
      current.duration_ms = now_ms - this.#began_ms;
      current.messages += messages;
      current.bytes += bytes;
      if (current.duration_ms < SAMPLE_FRACTION * this.#timeout_ms) return;
      this.#samples = [...this.#samples, current].slice(-this.#samples_max);
      if (this.#samples.length >= SAMPLES.min) this.#total = sumOfSlowerHalf(this.#samples);
    }
    this.#current = { duration_ms: 0, messages: 0, bytes: 0 };
    this.#began_ms = now_ms;
  }

  /** Forgets the rate. Without a backlog, confirmations show what the application sends, and not what the cluster takes. */
  reset(): void {
    if (this.#current === undefined) return;
    this.#samples = [];
    this.#current = undefined;
    this.#total = undefined;
  }

  /** Decides whether `count` sends may join a backlog of this size. Without an estimate, they may. */
  admit(count: number, messages: number, bytes: number, timeout_ms: number): boolean {
    const total = this.#total;
    if (total === undefined) return true;
    // It is unknown whether the number or the size limits the rate, so the more hopeful estimate counts.
    // Each message counts one more byte, because bodies may be empty.
    const drain_ms =
      total.duration_ms * Math.min(messages / total.messages, (bytes + messages) / (total.bytes + total.messages));
    if (drain_ms > DRAIN_FRACTION * timeout_ms && count > this.#credit) return false;
    this.#credit = Math.max(0, this.#credit - count);
    return true;
  }
}

/** Sums the samples that a backlog can rely on. The more the rate varies, the further they lie below its average. */
function sumOfSlowerHalf(samples: readonly Sample[]): Sample {
  // A sample ends with a confirmation, so a failover or a stall of this process lies within a single, long one.
  const usual = samples.toSorted((one, other) => one.duration_ms - other.duration_ms).slice(0, -1);
  usual.sort((one, other) => one.messages / one.duration_ms - other.messages / other.duration_ms);
  const total = { duration_ms: 0, messages: 0, bytes: 0 };
  for (const { duration_ms, messages, bytes } of usual.slice(0, Math.ceil(usual.length / 2))) {
    total.duration_ms += duration_ms;
    total.messages += messages;
    total.bytes += bytes;
  }
  return total;
}
