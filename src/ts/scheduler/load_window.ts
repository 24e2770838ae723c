/** The number of a consumer's load reports in the moving average. */
const SAMPLES_MAX = 6;
/** The number of reports needed before the scheduler may change consumer weights based on the average. */
const SAMPLES_MIN = 3;
/**
 * The number of reports that are ignored after the weights change, because they still reflect the old weights. A
 * consumer learns the new weights only from the response to the first report, and the second report may still include
 * load from before that response.
 */
const STALE_REPORTS = 2;

/** The load that a consumer reports. */
export interface ReportedLoad {
  /** CPU usage of the consumer's machine, in percent. */
  readonly cpu: number;
  /** The fraction of busy workers, in percent. */
  readonly proc_used_ratio: number;
}

/** Combines a report into one number: CPU usage, scaled up by worker usage times `use_proc_used_ratio`. */
export function loadOf({ cpu, proc_used_ratio }: ReportedLoad, use_proc_used_ratio: number): number {
  return Math.max(0, cpu) * (1 + (Math.max(0, proc_used_ratio) / 100) * use_proc_used_ratio);
}

/** A moving average of one consumer's load, with hysteresis so that small fluctuations are ignored. */
export class LoadWindow {
  #samples: number[] = [];
  #stale = 0;
  /** The average as of its last significant change. */
  #sticky: number | null = null;

  /** Adds a report. `this.load` follows the moving average only once the two differ by more than `sticky`. */
  add(load: number, sticky: number): void {
    if (this.#stale > 0) {
      this.#stale -= 1;
      return;
    }
    this.#samples = [...this.#samples, load].slice(-SAMPLES_MAX);
    const mean = this.#samples.reduce((sum, sample) => sum + sample, 0) / this.#samples.length;
    if (this.#sticky === null || this.#sticky <= 0 || Math.abs(mean - this.#sticky) > sticky) this.#sticky = mean;
  }

  /** The load to display, or null before the first counted report. */
  get load(): number | null {
    return this.#sticky;
  }

  /** The load to balance by, or null until enough reports have arrived since the last reweighting. */
  get balancing_load(): number | null {
    return this.#samples.length < SAMPLES_MIN ? null : this.#sticky;
  }

  /** Discards the samples, because they were measured under the previous weights. */
  restart(): void {
    this.#samples = [];
    this.#stale = STALE_REPORTS;
    this.#sticky = null;
  }
}
