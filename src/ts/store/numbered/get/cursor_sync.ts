import { PhxError } from '../../../errors.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import { CURSOR_UPDATES_MAX, type CursorUpdate, encodeCursors } from '../../host/state/command.js';
import type { DeliveryMark } from '../reconciliation/consumer_ledger.js';

/** The timer API of {@link CursorSync}. Tests replace it. */
export interface Timers {
  /** Calls `callback` once after `delay_ms`. Returns a function that cancels the call. */
  after(delay_ms: number, callback: () => void): () => void;
}

/** Real timers that do not keep the process alive. */
export const PROCESS_TIMERS: Timers = {
  after(delay_ms, callback) {
    const timer = setTimeout(callback, delay_ms);
    timer.unref();
    return () => clearTimeout(timer);
  },
};

/** Options of {@link CursorSync}. */
export interface CursorSyncOptions {
  readonly log: Pick<ReplicatedLog, 'mastership' | 'propose'>;
  /** Returns a consumer group's acknowledged cursor and its replicated cursor. */
  readonly readCursor: (queue_id: number, consumer_group: number) => { prev: number; replicated_prev: number };
  /**
   * Returns a consumer group's delivery mark: the reconciliation digest of the items that it received up to its
   * acknowledged cursor. The digest is replicated with the cursor. It is unrelated to the method `CursorSync.mark`.
   */
  readonly markOf?: (queue_id: number, consumer_group: number) => DeliveryMark;
  /** Whether a replay of the queue awaits its commit. Its cursors then wait for the next round. */
  readonly isReplaying?: (queue_id: number) => boolean;
  readonly interval_ms: number;
  readonly timers: Timers;
  /** Called when a proposal fails. It is retried after the interval. */
  readonly onFailure: (group: number, error: PhxError) => void;
  /** Called with any error other than a PhxError, which indicates a bug. It must stop the process. */
  readonly onFatal: (error: unknown) => void;
}

interface DirtyCursor {
  readonly queue_id: number;
  readonly consumer_group: number;
}

/**
 * Replicates acknowledgements in batches. A Get advances the acknowledged cursor (`prev`) on the master only. This
 * class proposes the changed cursors, at most once per interval and Paxos group, and proposes nothing while idle. A
 * failover therefore redelivers at most one interval of acknowledged items. Memory is bounded by one entry per queue
 * and consumer group.
 */
export class CursorSync {
  readonly #options: CursorSyncOptions;
  /** The cursors to replicate, by Paxos group and then by "queue:consumer group". */
  readonly #dirty = new Map<number, Map<string, DirtyCursor>>();
  #cancel: (() => void) | null = null;
  #flushing: Promise<void> | null = null;
  #closed = false;

  constructor(options: CursorSyncOptions) {
    this.#options = options;
  }

  /** Number of cursors that are not replicated yet. */
  get waiting(): number {
    let waiting = 0;
    for (const cursors of this.#dirty.values()) waiting += cursors.size;
    return waiting;
  }

  /** Marks a consumer group's acknowledged cursor as dirty, which schedules its replication. */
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

  /**
   * Proposes the pending cursors once. They stay pending if the proposal fails. Concurrent calls share the same
   * proposals.
   */
  flush(): Promise<void> {
    this.#flushing ??= this.#round().finally(() => {
      this.#flushing = null;
    });
    return this.#flushing;
  }

  /** Flushes one last time and stops. */
  async close(): Promise<void> {
    if (this.#closed) return;
    this.#disarm();
    await this.#flushing;
    await this.flush();
    this.#dirty.clear();
  }

  /** Stops at once and discards the pending cursors. */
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
      this.flush().then(() => this.#arm(), this.#options.onFatal);
    });
  }

  async #round(): Promise<void> {
    await Promise.all([...this.#dirty.entries()].map(([group, cursors]) => this.#sync(group, cursors)));
  }

  async #sync(group: number, cursors: Map<string, DirtyCursor>): Promise<void> {
    const { role } = this.#options.log.mastership(group);
    // Keep the cursors: the lease may have lapsed only briefly, and if the consumers are idle, no further Get would
    // schedule these cursors again.
    if (role === 'unknown') return;
    // Drop the cursors, because consumers now send their acknowledgements to another master. If this replica leads
    // again, the next Get schedules its cursor again.
    if (role === 'follower') cursors.clear();
    const updates: CursorUpdate[] = [];
    for (const { queue_id, consumer_group } of cursors.values()) {
      if (updates.length === CURSOR_UPDATES_MAX) break;
      if (this.#options.isReplaying?.(queue_id)) continue;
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
