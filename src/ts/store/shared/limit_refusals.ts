import type { Logger } from '../../common/diagnostics/logger.js';
import { LIMIT_REMEDIES, type LimitStatus, type LimitUsage } from '../../protocol/queues/send_limits.js';

/** A refusal is reported for this long, and logged at most this often. */
const REPORT_MS = 60_000;
/** The report ends earlier once the usage has fallen below this part of what it was. */
const RECOVERED_FRACTION = 0.9;

/** Logs and remembers the limits at which this replica has refused sends. Their usage alone does not show that. */
export class LimitRefusals {
  readonly #logger: Logger;
  readonly #now_ms: () => number;
  /** In the order of the last refusals. */
  readonly #recent = new Map<string, { ratio: number; refused_ms: number; logged_ms: number }>();

  constructor(logger: Logger, now_ms: () => number) {
    this.#logger = logger;
    this.#now_ms = now_ms;
  }

  /** Notes that a send was refused at this usage. */
  add(usage: LimitUsage): void {
    const { queue, limit, ratio } = usage;
    const refused_ms = this.#now_ms();
    let logged_ms = this.#recent.get(keyOf(usage))?.logged_ms ?? Number.NEGATIVE_INFINITY;
    if (refused_ms - logged_ms >= REPORT_MS) {
      logged_ms = refused_ms;
      this.#logger.warn(
        { queue: queue || undefined, limit, remedy: LIMIT_REMEDIES[limit] },
        'refusing sends at a limit',
      );
    }
    this.#recent.delete(keyOf(usage));
    this.#recent.set(keyOf(usage), { ratio, refused_ms, logged_ms });
    for (const [key, earlier] of this.#recent) {
      if (refused_ms - earlier.refused_ms < REPORT_MS) break;
      this.#recent.delete(key);
    }
  }

  /** Adds to a current usage whether its limit still refuses sends. */
  statusOf(usage: LimitUsage): LimitStatus {
    const last = this.#recent.get(keyOf(usage));
    const is_recent = last !== undefined && this.#now_ms() - last.refused_ms < REPORT_MS;
    return { is_refusing: is_recent && usage.ratio >= RECOVERED_FRACTION * last.ratio, ...usage };
  }
}

function keyOf({ queue, limit }: LimitUsage): string {
  return `${queue} ${limit}`;
}
