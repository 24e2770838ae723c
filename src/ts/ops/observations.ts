import type { Histogram } from 'prom-client';

/** The number of values that are buffered before a flush. */
const BUFFERED_MAX = 1_024;

/**
 * Buffers the values for a histogram, because observing them in a batch is cheaper than one by one between other work.
 * The histogram's `collect` callback must call `flush`.
 */
export class Observations {
  readonly #histogram: Pick<Histogram.Internal<string>, 'observe'>;
  readonly #values = new Float64Array(BUFFERED_MAX);
  #buffered = 0;

  constructor(histogram: Pick<Histogram.Internal<string>, 'observe'>) {
    this.#histogram = histogram;
  }

  observe(value: number): void {
    this.#values[this.#buffered] = value;
    this.#buffered += 1;
    if (this.#buffered === BUFFERED_MAX) this.flush();
  }

  flush(): void {
    for (const value of this.#values.subarray(0, this.#buffered)) this.#histogram.observe(value);
    this.#buffered = 0;
  }
}
