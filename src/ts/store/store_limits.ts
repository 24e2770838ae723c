import type { LimitStatus, LimitUsage } from '../protocol/queues/send_limits.js';
import type { ReplicaMetrics } from '../replica/metrics.js';
import type { QueueContext } from './host/context.js';
import { LimitRefusals } from './shared/limit_refusals.js';

/** The status lists a limit from the usage on at which the alerts fire. */
const LISTED_RATIO_MIN = 0.8;
const LISTED_MAX = 20;

/** What the limits of a store depend on, apart from its replicated state. */
export interface StoreLimitSources {
  /** The used part of this replica's disk. */
  readonly diskRatio: () => number;
  readonly delayedBytesMax: () => number;
}

/** Reports the limits that stop the sends of a whole store, together with those of its named queues. */
export class StoreLimits {
  readonly #context: QueueContext;
  readonly #sources: StoreLimitSources;
  readonly #refusals: LimitRefusals;

  constructor(context: QueueContext, sources: StoreLimitSources) {
    const { logger, environment } = context.options;
    this.#context = context;
    this.#sources = sources;
    this.#refusals = new LimitRefusals(logger, () => environment.monotonic_ms());
  }

  /** Notes that `store_delayed_bytes` has refused an Add. */
  delayRefused(): void {
    this.#refusals.add(this.#delayedUsage());
  }

  /** The field `limits` of the status page, with the most urgent entry first. The disk has fields of its own. */
  status(): LimitStatus[] {
    return [...this.#usages().map((usage) => this.#refusals.statusOf(usage)), ...this.#context.queue_limits.report()]
      .filter(({ ratio, is_refusing }) => is_refusing || ratio >= LISTED_RATIO_MIN)
      .sort((one, other) => Number(other.is_refusing) - Number(one.is_refusing) || other.ratio - one.ratio)
      .slice(0, LISTED_MAX);
  }

  /** Registers the metric. */
  observe(metrics: ReplicaMetrics): void {
    const help =
      'Used part of a limit that stops the sends of a store: disk, state (of its fullest Paxos group) or delayed_bytes';
    metrics.gauge('phxqueue_store_limit_usage_ratio', help, ['limit'], (set) => {
      set(this.#sources.diskRatio(), 'disk');
      for (const { limit, ratio } of this.#usages()) set(ratio, limit);
    });
  }

  #usages(): LimitUsage[] {
    const context = this.#context;
    const states = context.options.machine.paxos_groups.map(
      ({ id }) => context.state(id).state_bytes / context.stateLimits(id).send_bytes_max,
    );
    return [{ queue: '', limit: 'state', ratio: Math.max(...states) }, this.#delayedUsage()];
  }

  #delayedUsage(): LimitUsage {
    const bytes = this.#context.options.machine.sum(({ delayed }) => delayed.bytes);
    return { queue: '', limit: 'delayed_bytes', ratio: bytes / Math.max(1, this.#sources.delayedBytesMax()) };
  }
}
