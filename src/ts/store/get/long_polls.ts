/**
 * Gets that found nothing and wait for items, because their clients asked for that. While they wait nothing is done for them:
 * each is an entry here and a timer; one more timer looks after the mastership of all of them.
 */
import type { RpcCaller } from '../../rpc/server/connection.js';

/** Longest wait of one Get; the connection's own timeout may allow less. */
const GET_WAIT_MAX_MS = 30_000;
/** Gets that wait at a time; a further one is answered at once. */
const WAITING_GETS_MAX = 10_000;
/** How often it is looked whether this replica still leads the groups of those who wait. */
const MASTERSHIP_CHECK_MS = 50;

export interface WaitingGetsOptions {
  /** Whether this replica leads the Paxos group. */
  readonly leads: (group: number) => boolean;
  readonly waits_max: number;
  readonly wait_max_ms: number;
}

/** What a server can bear that has room for so many requests, and closes connections that rest for so long. */
export function waitLimits(
  requests_max: number,
  idle_timeout_ms: number,
): Pick<WaitingGetsOptions, 'waits_max' | 'wait_max_ms'> {
  return {
    waits_max: Math.min(WAITING_GETS_MAX, Math.floor(requests_max / 2)),
    wait_max_ms: Math.min(GET_WAIT_MAX_MS, Math.floor(idle_timeout_ms / 2)),
  };
}

/** What a Get waits for. */
export interface Wait {
  readonly queue_id: number;
  readonly group: number;
  readonly wait_ms: number;
  readonly caller: RpcCaller;
}

/** Why a wait is over. `ended`: there is no point in looking again. */
export type Woken = 'appended' | 'time' | 'ended';

interface Waiter {
  readonly group: number;
  readonly wake: (woken: Woken) => void;
}

/** See the head of this file. */
export class WaitingGets {
  readonly #options: WaitingGetsOptions;
  readonly #by_queue = new Map<number, Set<Waiter>>();
  #waiting = 0;
  #mastership_timer: NodeJS.Timeout | null = null;
  #closed = false;

  constructor(options: WaitingGetsOptions) {
    this.#options = options;
  }

  /** Gets that wait now. */
  get waiting(): number {
    return this.#waiting;
  }

  /** How long a Get waits that asks for `wait_ms`; 0 where none can wait. */
  granted_ms(wait_ms: number): number {
    return this.#closed || this.#options.waits_max === 0 ? 0 : Math.min(wait_ms, this.#options.wait_max_ms);
  }

  /** Waits until the queue gets items, the time is over, mastership or the caller is gone, or all of this is closed. */
  wait({ queue_id, group, wait_ms, caller }: Wait): Promise<Woken> {
    if (this.#closed || this.#waiting >= this.#options.waits_max) return Promise.resolve('ended');
    return new Promise((resolve) => {
      const waiter: Waiter = {
        group,
        wake: (woken) => {
          clearTimeout(timer);
          forgetCaller();
          this.#remove(queue_id, waiter);
          resolve(woken);
        },
      };
      const timer = setTimeout(() => waiter.wake('time'), Math.max(1, Math.ceil(wait_ms)));
      this.#insert(queue_id, waiter);
      const forgetCaller = caller.onGone(() => waiter.wake('ended'));
    });
  }

  /** A queue got items. */
  appended(queue_id: number): void {
    const waiters = this.#by_queue.get(queue_id);
    if (waiters === undefined) return;
    for (const waiter of [...waiters]) waiter.wake('appended');
  }

  /** Ends all waits, and lets nobody wait any more. */
  close(): void {
    this.#closed = true;
    this.#endThose(() => true);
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
    this.#endThose(({ group }) => {
      let leading = leads.get(group);
      if (leading === undefined) {
        leading = this.#options.leads(group);
        leads.set(group, leading);
      }
      return !leading;
    });
  }

  #endThose(isOver: (waiter: Waiter) => boolean): void {
    for (const waiters of [...this.#by_queue.values()]) {
      for (const waiter of [...waiters]) if (isOver(waiter)) waiter.wake('ended');
    }
  }
}
