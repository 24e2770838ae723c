/** Logs why queues make no progress. One line covers all queues in the same state, so that an outage does not flood the log. */
import { type Log, type QueueProgress, queueKey } from '../assigned_queue.js';

/** A state is logged once it has lasted this long, in milliseconds, so that a failover or a restart causes no warning. */
export const WARN_AFTER_MS = 2_000;
/** How often the warning about a fault is repeated, in milliseconds. */
export const REPEAT_MS = 60_000;

/** The states in which a queue fetches nothing. */
export const STALLS = ['unserved', 'standby', 'blocked'] as const;

/** One of `STALLS`. */
export type Stall = (typeof STALLS)[number];

/** Returns the queues that are in the given state. */
export function stalledQueues(progress: readonly QueueProgress[], stall: Stall): QueueProgress[] {
  if (stall === 'unserved') return progress.filter(({ error }) => error !== null);
  if (stall === 'standby') return progress.filter(({ error, standby }) => standby && error === null);
  return progress.filter(({ blocked_by }) => blocked_by !== null);
}

/** Describes the queues that are in the given state, or returns null if there are none. */
export function describeStall(progress: readonly QueueProgress[], stall: Stall): string | null {
  const queues = stalledQueues(progress, stall);
  const [first] = queues;
  if (first === undefined) return null;
  const count = `${queues.length} of ${progress.length} queues`;
  const example = `queue ${queueKey(first)}`;
  if (stall === 'unserved') return `${count} are not served; ${example}: ${first.error}`;
  if (stall === 'standby') {
    return (
      `standing by for ${count}: another process serves ${example}, probably with the same ip and port; ` +
      'this process takes over when that one stops'
    );
  }
  return (
    `${count} fetch nothing; ${example} waits for item ${first.blocked_by} to finish, because its ${first.in_flight} ` +
    'unacknowledged items have reached in_flight_items_max or in_flight_bytes_max'
  );
}

const RECOVERED: Readonly<Record<Stall, string>> = {
  unserved: 'all queues are served again',
  standby: 'no longer standing by',
  blocked: 'no queue waits for a slow item any more',
};

/** Warns of queues that stay in one of the `STALLS`, and logs when that ends. */
export class QueueWatch {
  readonly #log: Log;
  /** When each present state began, and whether a warning about it was logged. */
  readonly #present = new Map<Stall, { readonly since_ms: number; warned: boolean }>();
  readonly #warned_ms = new Map<Stall, number>();

  constructor(log: Log) {
    this.#log = log;
  }

  /** Compares `progress` with earlier calls. `now_ms` comes from a monotonic clock. */
  check(progress: readonly QueueProgress[], now_ms: number): void {
    for (const stall of STALLS) {
      const line = describeStall(progress, stall);
      const state = this.#present.get(stall) ?? { since_ms: now_ms, warned: false };
      if (line === null) {
        if (state.warned) this.#log('info', RECOVERED[stall]);
        this.#present.delete(stall);
        continue;
      }
      this.#present.set(stall, state);
      // Standing by may be intended, so it is logged once.
      if (now_ms - state.since_ms < WARN_AFTER_MS || (stall === 'standby' && state.warned)) continue;
      if (now_ms - (this.#warned_ms.get(stall) ?? Number.NEGATIVE_INFINITY) < REPEAT_MS) continue;
      state.warned = true;
      this.#warned_ms.set(stall, now_ms);
      this.#log('warn', line);
    }
  }
}
