/** The Prometheus histograms of waiting and running times. Each replica reports what it has seen as a master. */
import { Histogram, type Registry } from 'prom-client';
import type { QueueContext } from './context.js';
import { BUCKETS_MS, type Durations } from './master/results/timings.js';

const BOUNDS = [...BUCKETS_MS.map((bound_ms) => bound_ms / 1_000), '+Inf'];

const HISTOGRAMS = [
  ['waiting', 'Time from when a message became ready until its first attempt in a lease group began'],
  ['running', 'Time from the start of an attempt in a lease group until its ack or nack'],
] as const;

/** Registers the histograms. */
export function observeTimings(registry: Registry, context: QueueContext): void {
  for (const [kind, help] of HISTOGRAMS) {
    registry.registerMetric(
      new CountedHistogram(`phxqueue_group_${kind}_seconds`, help, () => bySeries(context, kind)),
    );
  }
}

/** A histogram whose buckets are counted elsewhere, because `observe` would hash its labels for every message. */
class CountedHistogram extends Histogram {
  readonly #identity: { readonly name: string; readonly help: string };
  readonly #read: () => ReadonlyMap<string, readonly Durations[]>;

  constructor(name: string, help: string, read: () => ReadonlyMap<string, readonly Durations[]>) {
    super({ name, help, labelNames: ['queue', 'group'], registers: [] });
    this.#identity = { name, help };
    this.#read = read;
  }

  /** The registry calls this for a scrape, and so does `get`. */
  async getForPromString(): Promise<object> {
    const values: object[] = [];
    for (const [series, parts] of this.#read()) {
      const [queue = '', group = ''] = series.split(' ');
      const add = (suffix: string, value: number, le?: number | string): unknown =>
        values.push({
          metricName: `${this.#identity.name}_${suffix}`,
          value,
          labels: { queue, group, ...(le && { le }) },
        });
      let count = 0;
      for (const [bucket, le] of BOUNDS.entries()) {
        for (const { counts } of parts) count += counts[bucket] ?? 0;
        add('bucket', count, le);
      }
      add('sum', parts.reduce((sum, { sum_ms }) => sum + sum_ms, 0) / 1_000);
      add('count', count);
    }
    return { ...this.#identity, type: 'histogram', aggregator: 'sum', values };
  }
}

/** The durations of each partition, by the names of their queue and group, which a space separates. */
function bySeries(context: QueueContext, kind: 'waiting' | 'running'): Map<string, Durations[]> {
  const all = new Map<string, Durations[]>();
  for (let paxos_group = 0; paxos_group < context.options.log.groups; paxos_group += 1) {
    for (const { queue, groups } of context.state(paxos_group).values()) {
      for (const group of groups.values()) {
        const [series, durations] = [`${queue.name} ${group.entry.name}`, context.timings.get(group)?.[kind]];
        if (durations !== undefined) all.set(series, [...(all.get(series) ?? []), durations]);
      }
    }
  }
  return all;
}
