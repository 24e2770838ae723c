import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Registry } from 'prom-client';

/** Once rendering has run for this long, it finishes the current metric and yields to the event loop. */
const SLICE_MS = 2;

/**
 * Renders `/metrics`. With many queues and Paxos groups that takes many milliseconds, and a master that stalls for the
 * length of its lease loses leadership. Rendering therefore yields between metrics, and concurrent scrapes share a
 * page.
 */
export class MetricsPage {
  readonly #registry: Registry;
  #last_render: Promise<unknown> = Promise.resolve();
  /** The result of the next rendering, which has not begun yet. All callers that arrive before it begins share it. */
  #next: Promise<string> | null = null;

  constructor(registry: Registry) {
    this.#registry = registry;
  }

  get type(): string {
    return this.#registry.contentType;
  }

  /** Resolves to the page. Nothing in it is older than the call. */
  text(): Promise<string> {
    if (this.#next === null) {
      this.#next = this.#last_render.then(() => {
        this.#next = null;
        return this.#render();
      });
      this.#last_render = this.#next.catch(() => undefined);
    }
    return this.#next;
  }

  async #render(): Promise<string> {
    const metrics: string[] = [];
    let since_ms = performance.now();
    for (const { name } of this.#registry.getMetricsAsArray()) {
      metrics.push(await this.#registry.getSingleMetricAsString(name));
      if (performance.now() - since_ms < SLICE_MS) continue;
      await nextTurn();
      since_ms = performance.now();
    }
    return `${metrics.join('\n\n')}\n`;
  }
}
