import { Gauge, type Registry } from 'prom-client';

/** The observations of one series of a histogram. */
export interface Distribution {
  /** The number of observations in each bucket, and last of those above all bounds. They are not cumulative. */
  readonly counts: readonly number[];
  readonly sum: number;
}

/** The current value of one combination of labels. The values of the labels must need no escaping. */
export interface Series {
  readonly labels: readonly string[];
  readonly value: number | Distribution;
}

/** Defines a {@link StreamedMetric}. */
export interface StreamedMetricOptions {
  readonly type: 'gauge' | 'counter' | 'histogram';
  readonly name: string;
  readonly help: string;
  /** At least one name. */
  readonly labelNames: readonly string[];
  /** The upper bounds of a histogram's buckets. */
  readonly buckets?: readonly number[];
  /** Reads the series in small batches. Any amount of time may pass between two batches. */
  readonly read: () => Iterable<readonly Series[]>;
}

/**
 * A metric whose number of series grows with the number of queues. prom-client would build all series at once and keep
 * them. `MetricsPage` instead reads and writes them in batches, and keeps none.
 */
export class StreamedMetric extends Gauge {
  /** Replaces the type of the base class, which serves only to fit into a registry. */
  readonly type: StreamedMetricOptions['type'];
  readonly options: StreamedMetricOptions;
  readonly #bounds: readonly string[];

  constructor(registry: Registry, options: StreamedMetricOptions) {
    const { type, name, help, labelNames, buckets = [] } = options;
    super({ name, help, labelNames, registers: [registry] });
    this.type = type;
    this.options = options;
    this.#bounds = [...buckets.map(String), '+Inf'];
  }

  /** Formats the samples of a series. `common` is the text of further labels, each after a comma. */
  format({ labels, value }: Series, common: string): string {
    const { name, labelNames } = this.options;
    let own = `{${labelNames[0]}="${labels[0]}"`;
    for (let at = 1; at < labels.length; at += 1) own += `,${labelNames[at]}="${labels[at]}"`;
    if (typeof value === 'number') return `${name}${own}${common}} ${value}\n`;
    let [text, count] = ['', 0];
    const [before, after] = [`${name}_bucket${own},le="`, `"${common}} `];
    for (const [at, bound] of this.#bounds.entries()) {
      count += value.counts[at] ?? 0;
      text += `${before}${bound}${after}${count}\n`;
    }
    return `${text}${name}_sum${own}${common}} ${value.sum}\n${name}_count${own}${common}} ${count}\n`;
  }

  /** Returns all samples at once, for a program that reads the registry itself. */
  override async get(): ReturnType<Gauge['get']> {
    const values = [...this.options.read()].flat().flatMap((series) => this.#samplesOf(series));
    return { ...(await super.get()), values };
  }

  #samplesOf({
    labels: texts,
    value,
  }: Series): { metricName?: string; labels: Record<string, string>; value: number }[] {
    const { name, labelNames } = this.options;
    const labels = Object.fromEntries(labelNames.map((label, at) => [label, texts[at] ?? '']));
    if (typeof value === 'number') return [{ labels, value }];
    let count = 0;
    const buckets = this.#bounds.map((le, at) => {
      count += value.counts[at] ?? 0;
      return { metricName: `${name}_bucket`, labels: { ...labels, le }, value: count };
    });
    const sum = { metricName: `${name}_sum`, labels, value: value.sum };
    return [...buckets, sum, { metricName: `${name}_count`, labels, value: count }];
  }
}
