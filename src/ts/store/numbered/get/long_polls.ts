import type { RpcCaller } from '../../../rpc/server/connection.js';

/** Maximum duration of a long poll. The connection's idle timeout may lower it. */
const LONG_POLL_MS_MAX = 30_000;
/** Maximum number of concurrent long polls. Further Gets are answered at once. */
const WAITS_MAX = 10_000;
/** How often this replica checks that it still leads each Paxos group in which a long poll is waiting. */
const MASTERSHIP_CHECK_MS = 50;

/** Options of {@link LongPolls}. */
export interface LongPollsOptions {
  /** Whether this replica leads the Paxos group. */
  readonly leads: (group: number) => boolean;
  readonly waits_max: number;
  readonly wait_max_ms: number;
}

/** Limits long polls to half of the server's request capacity, and to half of its idle timeout. */
export function waitLimits(
  requests_max: number,
  idle_timeout_ms: number,
): Pick<LongPollsOptions, 'waits_max' | 'wait_max_ms'> {
  return {
    waits_max: Math.min(WAITS_MAX, Math.floor(requests_max / 2)),
    wait_max_ms: Math.min(LONG_POLL_MS_MAX, Math.floor(idle_timeout_ms / 2)),
  };
}

/** The parameters of one long poll. */
interface Wait {
  readonly queue_id: number;
  readonly group: number;
  readonly wait_ms: number;
  readonly caller: RpcCaller;
}

/** Why a long poll finished. After `ended`, the Get is answered without another read. */
export type WakeReason = 'appended' | 'time' | 'ended';

interface Waiter {
  readonly group: number;
  readonly wake: (reason: WakeReason) => void;
}

/**
 * The Gets that found no items and wait for some. A waiting Get costs only a map entry and a timer. One shared timer
 * ends the waits in Paxos groups that this replica has stopped leading.
 */
export class LongPolls {
  readonly #options: LongPollsOptions;
  readonly #by_queue = new Map<number, Set<Waiter>>();
  #waiting = 0;
  #mastership_timer: NodeJS.Timeout | null = null;
  #closed = false;

  constructor(options: LongPollsOptions) {
    this.#options = options;
  }

  /** Number of waiting Gets. */
  get waiting(): number {
    return this.#waiting;
  }

  /** Caps a requested wait. Returns 0 if long polls are disabled or closed. */
  granted_ms(wait_ms: number): number {
    return this.#closed || this.#options.waits_max === 0 ? 0 : Math.min(wait_ms, this.#options.wait_max_ms);
  }

  /**
   * Waits until the queue receives items, the time is up, leadership is lost, the caller is gone or `close` is called.
   */
  wait({ queue_id, group, wait_ms, caller }: Wait): Promise<WakeReason> {
    if (this.#closed || this.#waiting >= this.#options.waits_max) return Promise.resolve('ended');
    return new Promise((resolve) => {
      const waiter: Waiter = {
        group,
        wake: (reason) => {
          clearTimeout(timer);
          unsubscribe();
          this.#remove(queue_id, waiter);
          resolve(reason);
        },
      };
      const timer = setTimeout(() => waiter.wake('time'), Math.max(1, Math.ceil(wait_ms)));
      this.#insert(queue_id, waiter);
      const unsubscribe = caller.onGone(() => waiter.wake('ended'));
    });
  }

  /** Wakes the Gets that wait for this queue. */
  appended(queue_id: number): void {
    const waiters = this.#by_queue.get(queue_id);
    if (waiters === undefined) return;
    for (const waiter of [...waiters]) waiter.wake('appended');
  }

  /** Ends all waits. Later waits end immediately. */
  close(): void {
    this.#closed = true;
    this.#endWhere(() => true);
  }

  #insert(queue_id: number, waiter: Waiter): void {
    const waiters = this.#by_queue.get(queue_id);
    if (waiters === undefined) this.#by_queue.set(queue_id, new Set([waiter]));
    else waiters.add(waiter);
    this.#waiting += 1;
    if (this.#mastership_timer !== null) return;
    this.#mastership_timer = setInterval(() => this.#checkMastership(), MASTERSHIP_CHECK_MS);
  }

  #remove(queue_id: number, waiter: Waiter): void {
    const waiters = this.#by_queue.get(queue_id);
    if (waiters?.delete(waiter) !== true) return;
    if (waiters.size === 0) this.#by_queue.delete(queue_id);
    this.#waiting -= 1;
    if (this.#waiting > 0 || this.#mastership_timer === null) return;
    clearInterval(this.#mastership_timer);
    this.#mastership_timer = null;
  }

  #checkMastership(): void {
    const leads = new Map<number, boolean>();
    this.#endWhere(({ group }) => {
      let leading = leads.get(group);
      if (leading === undefined) {
        leading = this.#options.leads(group);
        leads.set(group, leading);
      }
      return !leading;
    });
  }

  #endWhere(isOver: (waiter: Waiter) => boolean): void {
    for (const waiters of [...this.#by_queue.values()]) {
      for (const waiter of [...waiters]) if (isOver(waiter)) waiter.wake('ended');
    }
  }
}
