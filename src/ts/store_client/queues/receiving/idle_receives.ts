import type { Environment } from '../../../common/time/environment.js';
import { BURST_MS, IDLE_WAIT_MS } from '../../../protocol/queues/limits.js';

interface Waiting {
  readonly since_ms: number;
  readonly asks_again: boolean;
}

/**
 * Counts a client's idle workers of one group. The partitions report a burst one after the other, so during a burst
 * every worker with spare credit counts. Otherwise the first to return would get all the rest.
 */
export class IdleReceives {
  readonly #environment: Environment;
  readonly #waiters: readonly Waiting[];
  #returning = 0;
  #burst_until_ms = 0;

  /** `waiters` is the caller's own list, longest-waiting first. */
  constructor(environment: Environment, waiters: readonly Waiting[]) {
    this.#environment = environment;
    this.#waiters = waiters;
  }

  /** The idle workers that have left with spare credit, and have not asked again yet. */
  get returning(): number {
    return this.#is_burst ? this.#returning : 0;
  }

  /** All idle workers. There are none under a backlog. */
  get count(): number {
    if (this.#is_burst) return this.#waiters.length + this.#returning;
    const idle_since_ms = this.#environment.monotonic_ms() - IDLE_WAIT_MS;
    return this.#waiters.findLastIndex(({ since_ms }) => since_ms <= idle_since_ms) + 1;
  }

  /** The idle workers for which a master should keep allotments. A watch outlasts the receives that do not ask again. */
  get announced(): number {
    const { count, returning } = this;
    return returning + this.#waiters.filter(({ asks_again }, at) => asks_again && at < count - returning).length;
  }

  get #is_burst(): boolean {
    return this.#environment.monotonic_ms() < this.#burst_until_ms;
  }

  /** Records that a receive has begun to wait. */
  noteArrival({ asks_again }: Waiting): void {
    if (asks_again) this.#returning = Math.max(0, this.returning - 1);
  }

  /** Records that a receive leaves for fewer messages than it has asked for. */
  noteSpareCredit({ since_ms, asks_again }: Waiting): void {
    if (!asks_again) return;
    const now_ms = this.#environment.monotonic_ms();
    if (now_ms - since_ms >= IDLE_WAIT_MS) this.noteBurst();
    this.#returning = this.returning + 1;
  }

  /** Counts every worker as idle for the duration of a burst. */
  noteBurst(): void {
    this.#returning = this.returning;
    this.#burst_until_ms = this.#environment.monotonic_ms() + BURST_MS;
  }
}
