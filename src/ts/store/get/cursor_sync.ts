/**
 * Replicates acknowledgements. A Get raises `prev` on the master only; here the master proposes what changed, at most
 * once per interval and Paxos group and never while nothing changed. After a failover at most one interval of
 * acknowledged work is handed out again.
 */
import { PhxError } from '../../errors.js';
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import type { DeliveryMark } from '../reconciliation/consumer_ledger.js';
import { CURSOR_UPDATES_MAX, type CursorUpdate, encodeCursors } from '../state/command.js';

/** The timers that a `CursorSync` needs; tests pass their own. */
export interface Timers {
  /** Calls `callback` once after `delay_ms`; returns a function that cancels. */
  after(delay_ms: number, callback: () => void): () => void;
}

/** Timers of the process that do not keep it alive. */
export const PROCESS_TIMERS: Timers = {
  after(delay_ms, callback) {
    const timer = setTimeout(callback, delay_ms);
    timer.unref();
    return () => clearTimeout(timer);
  },
};

/** Reads the acknowledged cursor of a consumer group, and what of it is replicated already. */
export type ReadCursor = (queue_id: number, consumer_group: number) => { prev: number; replicated_prev: number };

/** What `CursorSync` is made of. */
export interface CursorSyncOptions {
  readonly log: Pick<ReplicatedLog, 'mastership' | 'propose'>;
  readonly readCursor: ReadCursor;
  /** What was handed out of a queue to a consumer group, up to an acknowledged cursor. */
  readonly markOf?: (queue_id: number, consumer_group: number) => DeliveryMark;
  readonly interval_ms: number;
  readonly timers: Timers;
  /** A proposal failed and is tried again after the interval. */
  readonly onFailure: (group: number, error: PhxError) => void;
  /** An error that is not an operating error: a broken invariant. Must stop the process. */
  readonly onDefect: (error: unknown) => void;
}

interface DirtyCursor {
  readonly queue_id: number;
  readonly consumer_group: number;
}

/** See the head of this file. Bounded by what is configured: one entry per queue and consumer group. */
export class CursorSync {
  readonly #options: CursorSyncOptions;
  /** Per Paxos group, by a key of queue and consumer group. */
  readonly #dirty = new Map<number, Map<string, DirtyCursor>>();
  #cancel: (() => void) | null = null;
  #flushing: Promise<void> | null = null;
  #closed = false;

  constructor(options: CursorSyncOptions) {
    this.#options = options;
  }

  /** Cursors that wait to be replicated. */
  get waiting(): number {
    let waiting = 0;
    for (const cursors of this.#dirty.values()) waiting += cursors.size;
    return waiting;
  }

  /** Notes that a consumer group acknowledged something that is not replicated yet. */
  mark(group: number, queue_id: number, consumer_group: number): void {
    if (this.#closed) return;
    let cursors = this.#dirty.get(group);
    if (cursors === undefined) {
      cursors = new Map();
      this.#dirty.set(group, cursors);
    }
    cursors.set(`${queue_id}:${consumer_group}`, { queue_id, consumer_group });
    this.#arm();
  }

  /** Proposes what waits, once; operating errors leave it waiting. Concurrent calls share one round. */
  flush(): Promise<void> {
    this.#flushing ??= this.#round().finally(() => {
      this.#flushing = null;
    });
    return this.#flushing;
  }

  /** Proposes what waits a last time and stops. */
  async close(): Promise<void> {
    if (this.#closed) return;
    this.#disarm();
    await this.#flushing;
    await this.flush();
    this.#dirty.clear();
  }

  /** Stops at once; what waits is given up. */
  abandon(): void {
    this.#disarm();
    this.#dirty.clear();
  }

  #disarm(): void {
    this.#closed = true;
    this.#cancel?.();
    this.#cancel = null;
  }

  #arm(): void {
    if (this.#cancel !== null || this.#closed || this.#dirty.size === 0) return;
    this.#cancel = this.#options.timers.after(this.#options.interval_ms, () => {
      this.#cancel = null;
      this.flush().then(() => this.#arm(), this.#options.onDefect);
    });
  }

  async #round(): Promise<void> {
    await Promise.all([...this.#dirty.entries()].map(([group, cursors]) => this.#sync(group, cursors)));
  }

  async #sync(group: number, cursors: Map<string, DirtyCursor>): Promise<void> {
    const { role } = this.#options.log.mastership(group);
    // The lease may have lapsed for a moment only, and nobody may ever acknowledge anything here again.
    if (role === 'unknown') return;
    // Another master hears the acknowledgements now; if this one leads again, the next Get marks what is missing.
    if (role === 'follower') cursors.clear();
    const updates: CursorUpdate[] = [];
    for (const { queue_id, consumer_group } of cursors.values()) {
      if (updates.length === CURSOR_UPDATES_MAX) break;
      const { prev } = this.#options.readCursor(queue_id, consumer_group);
      const mark = this.#options.markOf?.(queue_id, consumer_group);
      updates.push({ queue_id, consumer_group, prev, ...(mark === undefined ? {} : { mark }) });
    }
    if (updates.length > 0) {
      try {
        await this.#options.log.propose(group, encodeCursors(updates));
      } catch (error) {
        if (!(error instanceof PhxError)) throw error;
        this.#options.onFailure(group, error);
      }
    }
    this.#forgetReplicated(group, cursors);
  }

  #forgetReplicated(group: number, cursors: Map<string, DirtyCursor>): void {
    for (const [key, { queue_id, consumer_group }] of cursors) {
      const cursor = this.#options.readCursor(queue_id, consumer_group);
      if (cursor.replicated_prev >= cursor.prev) cursors.delete(key);
    }
    if (cursors.size === 0) this.#dirty.delete(group);
  }
}
