/**
 * Decides when the handlers of a process start. A handler may block the event loop, so each lease is checked right
 * before its own handler starts, and handlers pause between slices of time, in which acks and extensions travel.
 */

import { shared } from '../../common/copies.js';
import { now } from '../base/clock.js';
import { oncePerTurn } from '../base/waiting.js';

/** Handlers start for this long in one turn of the event loop. */
const SLICE_MS = 10;
// This function keeps working when an application's tests install fake timers.
const { nextTick } = process;
const RESOLVED = Promise.resolve();

/** A message whose handler is next. */
export interface Start {
  /** Returns whether the handler is still running. It must not throw. `now_ms` is by `now()`. */
  start(now_ms: number): boolean;
  /** The message that waits behind this one. Only the queue sets it. */
  next?: Start | undefined;
}

class StartQueue {
  /** The ends of the list of waiting messages. An array would be allocated again whenever it has been empty. */
  #first: Start | undefined;
  #last: Start | undefined;
  #is_starting = false;
  #slice_began_ms: number | undefined;
  /** The latest handler, while it may still continue in a microtask and block the event loop there. */
  #running: Start | undefined;
  #awaits_microtasks = false;
  readonly #endSlice = oncePerTurn(() => {
    this.#slice_began_ms = undefined;
    this.#running = undefined;
  });
  readonly #continueSoon = oncePerTurn(() => this.#continue());

  /** Starts a message now, or after those that wait. */
  add(start: Start): void {
    if (this.#last === undefined) this.#first = start;
    else this.#last.next = start;
    this.#last = start;
    this.#continue();
  }

  /** Reports that a handler has ended, so the next one need not wait for it. */
  ended(start: Start): void {
    if (start !== this.#running) return;
    this.#running = undefined;
    this.#continue();
  }

  #continue(): void {
    if (this.#is_starting) return;
    this.#is_starting = true;
    for (let first = this.#first; first !== undefined; first = this.#first) {
      const now_ms = now();
      if (!this.#mayStart(now_ms)) break;
      this.#first = first.next;
      first.next = undefined;
      if (first === this.#last) this.#last = undefined;
      if (first.start(now_ms)) this.#running = first;
    }
    this.#is_starting = false;
  }

  /** If the answer is no, this arranges the next call of `#continue`. */
  #mayStart(now_ms: number): boolean {
    if (this.#running !== undefined) {
      if (!this.#awaits_microtasks) void RESOLVED.then(this.#awaitMicrotasks);
      this.#awaits_microtasks = true;
      return false;
    }
    this.#slice_began_ms ??= now_ms;
    this.#endSlice();
    if (now_ms - this.#slice_began_ms < SLICE_MS) return true;
    this.#continueSoon();
    return false;
  }

  /** A tick that a microtask requests runs once no microtask is left. */
  readonly #awaitMicrotasks = (): void => nextTick(this.#afterMicrotasks);

  readonly #afterMicrotasks = (): void => {
    this.#awaits_microtasks = false;
    this.#running = undefined;
    this.#continue();
  };
}

/** All workers of a process share one event loop, and therefore one queue. */
export const STARTS = shared('start queue', new StartQueue());
