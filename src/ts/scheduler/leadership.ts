import type { Logger } from '../common/diagnostics/logger.js';
import { pause } from '../common/time/backoff.js';
import { PhxError } from '../errors.js';
import type { HeldLock } from '../lock_client/held_lock.js';
import type { LockClient } from '../lock_client/lock_client.js';

/** The delay before retrying after a failed attempt to take the election lock, in milliseconds. */
const RETRY_MS = 1_000;

/** How the schedulers of a topic choose their leader. */
export type LeaderRule =
  /** The configuration names the leader, or lists only one scheduler. */
  | { readonly kind: 'fixed'; readonly leads: boolean }
  /** The scheduler that holds the election lock, which is the lock `key` on the lock servers, leads. */
  | { readonly kind: 'elected'; readonly key: string; readonly lease_ms: number };

/** Options of `Leadership`. */
export interface LeadershipOptions {
  readonly rule: LeaderRule;
  /** Opens the lock client. Not called if the leader is fixed. */
  readonly openLocks: () => Promise<LockClient>;
  /** Called each time this scheduler becomes leader. */
  readonly onLead: () => void;
  /** Called each time this scheduler loses or releases the election lock. */
  readonly onEnd: (why: string) => void;
  readonly logger: Logger;
  /** Called with an unexpected error. */
  readonly onBug: (error: unknown) => void;
}

/** Decides whether this scheduler leads: either the configuration names it, or it holds the election lock. */
export class Leadership {
  readonly #options: LeadershipOptions;
  readonly #stop = new AbortController();
  readonly #running: Promise<void>;
  #held: HeldLock | null = null;
  /** Why the last attempt to take the lock failed, or null if a lock server answered. */
  #failure: string | null = null;
  #has_answer = false;

  /** Starts campaigning immediately. */
  constructor(options: LeadershipOptions) {
    this.#options = options;
    const { rule } = options;
    if (rule.kind === 'fixed') {
      if (rule.leads) options.onLead();
      this.#running = Promise.resolve();
      return;
    }
    this.#running = this.#campaign(rule.key, rule.lease_ms).catch(options.onBug);
  }

  /** True only while this scheduler is certain that it leads. */
  get leads(): boolean {
    const { rule } = this.#options;
    if (this.#stop.signal.aborted) return false;
    return rule.kind === 'fixed' ? rule.leads : this.#held?.held === true;
  }

  /** Why this scheduler cannot take part in an election; null if it can, or if the leader is fixed. */
  get not_ready_reason(): string | null {
    if (this.#has_answer || this.#options.rule.kind === 'fixed') return this.#failure;
    return this.#failure ?? 'no lock server has answered yet; schedulers need the lock servers to elect a leader';
  }

  /** Resigns. Another scheduler can take the lock once this resolves. */
  async close(): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }

  async #campaign(key: string, lease_ms: number): Promise<void> {
    const { signal } = this.#stop;
    let locks: LockClient | null = null;
    while (!signal.aborted) {
      try {
        // `openLocks` is inside the retry loop because it reads the configuration files, which may be half-written.
        locks ??= await this.#options.openLocks();
        const lock = await locks.tryAcquire(key, { lease_ms, signal });
        this.#failure = null;
        this.#has_answer = true;
        if (lock !== null) await this.#lead(lock, signal);
        else await pause(Math.min(RETRY_MS, lease_ms / 4), signal);
      } catch (error) {
        if (!(error instanceof PhxError)) throw error;
        if (signal.aborted) break;
        this.#recordFailure(error.message);
        await pause(RETRY_MS, signal);
      }
    }
    await locks?.close();
  }

  async #lead(lock: HeldLock, signal: AbortSignal): Promise<void> {
    this.#held = lock;
    this.#options.onLead();
    await either(lock.lost, signal);
    this.#held = null;
    const { reason } = lock.lost;
    this.#options.onEnd(signal.aborted ? 'resigned' : reason instanceof Error ? reason.message : 'the lock was lost');
    if (signal.aborted) await lock.release();
  }

  #recordFailure(reason: string): void {
    if (this.#failure === null) this.#options.logger.warn({ reason }, 'cannot elect a leader; retrying');
    this.#failure = reason;
  }
}

/** Resolves when either signal is aborted. */
function either(one: AbortSignal, other: AbortSignal): Promise<void> {
  if (one.aborted || other.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const done = (): void => {
      one.removeEventListener('abort', done);
      other.removeEventListener('abort', done);
      resolve();
    };
    one.addEventListener('abort', done, { once: true });
    other.addEventListener('abort', done, { once: true });
  });
}
