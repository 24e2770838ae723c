import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Registry } from 'prom-client';
import { LONG_TASKS } from '../common/throttling/turn_budget.js';
import { StreamedMetric } from './streamed_metric.js';

/** Once rendering has run for this long, it finishes the current metric and yields to the event loop. */
const SLICE_MS = 2;
/** A part of the page ends after the batch of series with which it reaches this length. */
const PART_BYTES = 64 * 1024;

/** Selects some of the streamed metrics and their series. A filtered page has no other metrics. */
export interface MetricsFilter {
  hasMetric(name: string): boolean;
  hasSeries(labels: readonly string[]): boolean;
}

/**
 * Renders `/metrics`. With many queues the page has many megabytes, and a master that stalls for the length of its
 * lease loses leadership. A scrape therefore renders one part at a time, as its client reads, and yields in between.
 */
export class MetricsPage {
  readonly #registries: readonly Registry[];
  #last_render: Promise<unknown> = Promise.resolve();
  /** The result of the next rendering, which has not begun yet. All callers that arrive before it begins share it. */
  #next: Promise<Buffer> | null = null;

  constructor(...registries: Registry[]) {
    this.#registries = registries;
  }

  /** Yields the page in at least one part. Nothing in it is older than the request for the first part. */
  async *parts(filter?: MetricsFilter): AsyncGenerator<Buffer, void> {
    if (filter === undefined) yield await this.#ordinaryMetrics();
    let text = '';
    for (const registry of this.#registries) {
      const common = defaultLabelsOf(registry);
      for (const { name } of registry.getMetricsAsArray()) {
        const metric = registry.getSingleMetric(name);
        if (!(metric instanceof StreamedMetric) || filter?.hasMetric(name) === false) continue;
        const { help, type, read } = metric.options;
        text += `\n# HELP ${name} ${help}\n# TYPE ${name} ${type}\n`;
        for (const batch of read()) {
          for (const series of batch) {
            if (filter?.hasSeries(series.labels) !== false) text += metric.format(series, common);
          }
          if (text.length >= PART_BYTES) {
            const part = Buffer.from(text);
            text = '';
            yield part;
          }
          if (!LONG_TASKS.hasTimeLeft()) await LONG_TASKS.laterTurn();
        }
      }
    }
    yield Buffer.from(text);
  }

  /** The metrics whose size does not depend on the queues. Concurrent scrapes share them. */
  #ordinaryMetrics(): Promise<Buffer> {
    if (this.#next === null) {
      this.#next = this.#last_render.then(() => {
        this.#next = null;
        return this.#render();
      });
      this.#last_render = this.#next.then(ignore, ignore);
    }
    return this.#next;
  }

  async #render(): Promise<Buffer> {
    const metrics: string[] = [];
    let since_ms = performance.now();
    for (const registry of this.#registries) {
      for (const { name } of registry.getMetricsAsArray()) {
        if (registry.getSingleMetric(name) instanceof StreamedMetric) continue;
        metrics.push(await registry.getSingleMetricAsString(name));
        if (performance.now() - since_ms < SLICE_MS) continue;
        await nextTurn();
        since_ms = performance.now();
      }
    }
    return Buffer.from(`${metrics.join('\n\n')}\n`);
  }
}

/** Formats the labels of `Registry.setDefaultLabels`, for which prom-client has no getter. */
function defaultLabelsOf(registry: Registry): string {
  const labels = Object.entries(Reflect.get(registry, '_defaultLabels'));
  return labels.map(([name, value]) => `,${name}=${JSON.stringify(String(value))}`).join('');
}

function ignore(): void {}
