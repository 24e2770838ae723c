/**
 * Finds a poison item: one that kills the consumer's process. The store reports which unacknowledged items were in
 * flight when earlier processes died. Items that were in flight in several crashes are suspects. Suspects run one at a
 * time, and each run is announced to the store first, so that the next crash points at a single item.
 */
import { pause } from '../../common/time/backoff.js';
import type { Crash } from '../../protocol/messages.js';
import { HANDLER_GATE, type HandlerGate } from './handler_gate.js';

/**
 * Number of crashes that make an item a suspect. One crash usually has another cause, and isolation costs throughput.
 */
const SUSPECT_CRASHES = 2;
/**
 * Number of crashes while running alone that make an item poison. A single crash may come from an external kill, or
 * from a callback that the previous item's handler left behind.
 */
const POISON_CRASHES = 2;
/** How long suspects run one at a time. Each further crash doubles the time. */
const ISOLATION_MS = 10_000;
const DOUBLINGS_MAX = 6;
/** How long an item that has already crashed alone waits for the other handlers to end. */
const DRAIN_MS = 60_000;
/** Wait before a failed announcement is repeated. */
const ANNOUNCE_RETRY_MS = 200;

/** How an item gets its turn: with other handlers, alone, or not at all because its delivery was cancelled. */
export type Turn = 'shared' | 'isolated' | 'cancelled';

/**
 * Sends the store the cursor of the item that runs alone (0n for none), and acknowledges finished items. Resolves to
 * whether the store received the announcement.
 */
export type Announce = (cursor_id: bigint) => Promise<boolean>;

/** Keeps the crash history of one queue, and decides whether each of its items runs alone or with others. */
export class Isolation {
  readonly #announce: Announce;
  readonly #gate: HandlerGate;
  readonly #now_ms: () => number;
  #crashes: readonly Crash[] = [];
  #until_ms = 0;
  #poison_items_before = 0;

  constructor(announce: Announce, gate = HANDLER_GATE, now_ms: () => number = () => performance.now()) {
    this.#announce = announce;
    this.#gate = gate;
    this.#now_ms = now_ms;
  }

  /** Adopts the queue's crash history when this process starts to serve the queue. */
  begin(crashes: readonly Crash[]): void {
    this.#crashes = crashes;
    const doublings = Math.min(DOUBLINGS_MAX, Math.max(0, crashes.length - SUSPECT_CRASHES));
    this.#until_ms = this.#now_ms() + ISOLATION_MS * 2 ** doublings;
    this.#poison_items_before = this.#gate.poison_items;
  }

  /** Drops the crash history once every item in it is acknowledged. */
  acknowledged(cursor_id: bigint): void {
    if (this.#crashes.length > 0 && this.#crashes.every((crash) => crash.cursor_id <= cursor_id)) this.#crashes = [];
  }

  /** Returns the number of crashes during which the item may have been in a handler. */
  crashesOf(cursor_id: bigint): number {
    let crashes = 0;
    for (const crash of this.#crashes) {
      if (crash.isolated ? crash.cursor_id === cursor_id : crash.cursor_id >= cursor_id) crashes += 1;
    }
    return crashes;
  }

  /** Whether an item must run alone now. */
  isSuspect(cursor_id: bigint): boolean {
    return this.#crashes.length > 0 && (this.isUnresolvedSuspect(cursor_id) || this.#isolatedCrashes(cursor_id) > 0);
  }

  /** Whether an item killed the process so often that its handler must not get it again from this queue. */
  isPoison(cursor_id: bigint): boolean {
    return this.#crashes.length > 0 && this.#isolatedCrashes(cursor_id) >= POISON_CRASHES;
  }

  /** Takes a shared turn if the item is no suspect and need not wait. */
  tryEnter(cursor_id: bigint): boolean {
    return !this.isSuspect(cursor_id) && this.#gate.tryEnter();
  }

  /** Waits for an item's turn. Unless it is cancelled, the caller ends it with `leaveShared` or `leaveIsolated`. */
  async enter(cursor_id: bigint, signal: AbortSignal): Promise<Turn> {
    const drain_until_ms = this.#now_ms() + DRAIN_MS;
    const needsIsolation = (): boolean =>
      !signal.aborted &&
      (this.isUnresolvedSuspect(cursor_id) ||
        (this.#isolatedCrashes(cursor_id) > 0 && this.#now_ms() < drain_until_ms));
    while (!signal.aborted) {
      const isolated = await this.#gate.enter(needsIsolation);
      const may_run = !isolated || (await this.#announce(cursor_id));
      if (may_run && !signal.aborted) return isolated ? 'isolated' : 'shared';
      // Other queues continue while this queue's store does not answer.
      if (isolated) void this.#announce(0n);
      this.#gate.leave();
      await pause(ANNOUNCE_RETRY_MS, signal);
    }
    return 'cancelled';
  }

  /** Ends a shared turn. */
  leaveShared(): void {
    this.#gate.leave();
  }

  /** Ends an isolated turn once the item is acknowledged, so that a later crash neither blames nor redelivers it. */
  async leaveIsolated(): Promise<void> {
    await this.#announce(0n);
    this.#gate.leave();
  }

  /** Records that the cause of the crashes was found. The other suspects of all queues then run concurrently again. */
  foundPoison(): void {
    this.#gate.poison_items += 1;
  }

  /**
   * Whether an item is a suspect while the cause of the crashes is still unknown. The search for the cause ends when
   * any queue finds a poison item, or when the isolation time is over.
   */
  isUnresolvedSuspect(cursor_id: bigint): boolean {
    if (this.#crashes.length < SUSPECT_CRASHES) return false;
    if (this.#gate.poison_items !== this.#poison_items_before || this.#now_ms() >= this.#until_ms) return false;
    return this.crashesOf(cursor_id) >= SUSPECT_CRASHES;
  }

  #isolatedCrashes(cursor_id: bigint): number {
    return this.#crashes.filter((crash) => crash.isolated && crash.cursor_id === cursor_id).length;
  }
}
