/**
 * Logs why queues make no progress. One line covers all queues that are stalled for the same reason, so that an outage
 * does not flood the log.
 */
import type { LogFields, Logger } from '../../common/diagnostics/logger.js';
import { type QueueStatus, queueKey } from '../assigned_queue.js';

/** A stall is logged once it has lasted this long, so that a failover or a restart causes no warning. */
export const WARN_AFTER_MS = 2_000;
/** How often the warning about a fault is repeated. */
export const REPEAT_MS = 60_000;

/**
 * The reasons why a queue fetches nothing: its store or lock servers fail (`unserved`), another process serves it
 * (`standby`), or a slow item keeps the in-flight items at their limit (`blocked`).
 */
export const STALLS = ['unserved', 'standby', 'blocked'] as const;

/** One of `STALLS`. */
export type Stall = (typeof STALLS)[number];

/** Returns the queues that are stalled for the given reason. */
export function stalledQueues(progress: readonly QueueStatus[], stall: Stall): QueueStatus[] {
  if (stall === 'unserved') return progress.filter(({ error }) => error !== null);
  if (stall === 'standby') return progress.filter(({ error, standby }) => standby && error === null);
  return progress.filter(({ blocked_by }) => blocked_by !== null);
}

/** Describes the queues whose store or lock servers fail, or returns null if there are none. */
export function describeUnserved(progress: readonly QueueStatus[]): string | null {
  const queues = stalledQueues(progress, 'unserved');
  const [first] = queues;
  if (first === undefined) return null;
  return `${queues.length} of ${progress.length} queues are not served; queue ${queueKey(first)}: ${first.error}`;
}

const WARNINGS: Readonly<Record<Stall, string>> = {
  unserved: 'queues are not served',
  standby: 'standing by until another process stops serving these queues; it is a substitute, or has the same address',
  blocked: 'queues are blocked by a slow item and have reached in_flight_items_max or in_flight_bytes_max',
};

const RECOVERED: Readonly<Record<Stall, string>> = {
  unserved: 'all queues are served again',
  standby: 'standby has ended',
  blocked: 'blocked queues are fetching again',
};

/** Returns the log fields that describe one stalled queue. */
function exampleFields(queue: QueueStatus, stall: Stall): LogFields {
  const details = stall === 'blocked' ? { blocked_by: queue.blocked_by, in_flight: queue.in_flight } : {};
  return { first_queue: queueKey(queue), error: queue.error ?? undefined, ...details };
}

/** Warns about queues that stay in one of the `STALLS`, and logs their recovery. */
export class QueueWatch {
  readonly #logger: Logger;
  /** When each current stall began, and whether a warning about it was logged. */
  readonly #current = new Map<Stall, { readonly since_ms: number; warned: boolean }>();
  readonly #warned_ms = new Map<Stall, number>();

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** Compares `progress` with earlier calls. `now_ms` comes from a monotonic clock. */
  check(progress: readonly QueueStatus[], now_ms: number): void {
    for (const stall of STALLS) {
      const stalled = stalledQueues(progress, stall);
      const [first] = stalled;
      const state = this.#current.get(stall) ?? { since_ms: now_ms, warned: false };
      if (first === undefined) {
        if (state.warned) this.#logger.info(RECOVERED[stall]);
        this.#current.delete(stall);
        continue;
      }
      this.#current.set(stall, state);
      // Standing by may be intended, so it is logged once.
      if (now_ms - state.since_ms < WARN_AFTER_MS || (stall === 'standby' && state.warned)) continue;
      if (now_ms - (this.#warned_ms.get(stall) ?? Number.NEGATIVE_INFINITY) < REPEAT_MS) continue;
      state.warned = true;
      this.#warned_ms.set(stall, now_ms);
      const fields = { queues: stalled.length, total: progress.length, ...exampleFields(first, stall) };
      this.#logger.warn(fields, WARNINGS[stall]);
    }
  }
}
