/** Which of a topic's schedulers leads: the one that the configuration names, or the one that holds the lock. */

import { pause } from '../common/backoff.js';
import { PhxError } from '../errors.js';
import type { HeldLock } from '../lock_client/held_lock.js';
import type { LockClient } from '../lock_client/lock_client.js';

/** Wait after a try that no lock server answered, in milliseconds. */
const RETRY_MS = 1_000;

/** How the leader is found. */
export type LeaderRule =
  /** It is the one that the configuration names, or the only one that there is. */
  | { readonly kind: 'fixed'; readonly leads: boolean }
  | { readonly kind: 'elected'; readonly key: string; readonly lease_ms: number };

export interface LeadershipOptions {
  readonly rule: LeaderRule;
  /** Not needed for a fixed leader. */
  readonly openLocks: () => Promise<LockClient>;
  /** This scheduler leads from now on; called once for each time that it does. */
  readonly onLead: () => void;
  readonly onEnd: (why: string) => void;
  readonly log: (level: 'info' | 'warn', line: string) => void;
  /** Gets what must not happen. */
  readonly onDefect: (error: unknown) => void;
}

/** See the head of this file. */
export class Leadership {
  readonly #options: LeadershipOptions;
  readonly #stop = new AbortController();
  readonly #running: Promise<void>;
  #held: HeldLock | null = null;
  /** Why the last attempt to take the lock got no answer. */
  #obstacle: string | null = null;
  #has_answer = false;

  /** Begins to compete. */
  constructor(options: LeadershipOptions) {
    this.#options = options;
    const { rule } = options;
    if (rule.kind === 'fixed') {
      if (rule.leads) options.onLead();
      this.#running = Promise.resolve();
      return;
    }
    this.#running = this.#compete(rule.key, rule.lease_ms).catch(options.onDefect);
  }

  /** Whether this scheduler certainly leads at this moment. */
  get leads(): boolean {
    const { rule } = this.#options;
    if (this.#stop.signal.aborted) return false;
    return rule.kind === 'fixed' ? rule.leads : this.#held?.held === true;
  }

  /** Why this scheduler cannot take part in an election; null if it can, or if the leader is fixed. */
  get obstacle(): string | null {
    if (this.#has_answer || this.#options.rule.kind === 'fixed') return this.#obstacle;
    return this.#obstacle ?? 'no lock server has answered yet; schedulers need the lock servers to elect a leader';
  }

  /** Gives the lead up: another one can have it once this resolves. */
  async close(): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }

  async #compete(key: string, lease_ms: number): Promise<void> {
    const { signal } = this.#stop;
    let locks: LockClient | null = null;
    while (!signal.aborted) {
      try {
        // It reads the configuration, which somebody may be changing.
        locks ??= await this.#options.openLocks();
        const lock = await locks.tryAcquire(key, { lease_ms, signal });
        this.#obstacle = null;
        this.#has_answer = true;
        if (lock !== null) await this.#lead(lock, signal);
        else await pause(Math.min(RETRY_MS, lease_ms / 4), signal);
      } catch (error) {
        if (!(error instanceof PhxError)) throw error;
        if (signal.aborted) break;
        this.#say(error.message);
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
    this.#options.onEnd(signal.aborted ? 'it stops' : reason instanceof Error ? reason.message : 'the lock is lost');
    if (signal.aborted) await lock.release();
  }

  #say(reason: string): void {
    if (this.#obstacle === null) this.#options.log('warn', `no leader can be elected, trying again: ${reason}`);
    this.#obstacle = reason;
  }
}

/** Resolves when one of the two fires. */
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
