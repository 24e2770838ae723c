/**
 * Finds out whether a handler awaits the `close` that waits for it. An AsyncLocalStorage would slow down every promise of
 * the process, and could not tell that handler from one that only starts the `close`. V8's async stack traces cost
 * nothing until one is taken, and list the functions that await the present one.
 */

import { shared } from '../../common/copies.js';
import { pause } from '../waiting.js';

/** A handler may start a `close` and await it later, so the check is repeated this often. */
const CHECK_MS = 100;
const FRAMES_MAX = 1_000;

const workers = shared('workers', { count: 0 });

/** The calls of an application's functions that one worker waits for. */
export class OwnCalls {
  /** Awaits a call in a function whose name stands for this worker in a stack trace. */
  readonly mark: (call: unknown) => Promise<unknown>;
  readonly #name = `phxqueueWorker${++workers.count}Call`;
  readonly #takeUnmarked: () => Iterable<Promise<unknown>>;

  /** `takeUnmarked` returns each running call once for which a mark at its start would have been too expensive. */
  constructor(takeUnmarked: () => Iterable<Promise<unknown>>) {
    this.mark = Object.defineProperty(async (call: unknown) => await call, 'name', { value: this.#name });
    this.#takeUnmarked = takeUnmarked;
  }

  /** Whether one of these calls awaits the running function. */
  awaitsCaller(): boolean {
    for (const call of this.#takeUnmarked()) void this.mark(call);
    const limit = Error.stackTraceLimit;
    Reflect.set(Error, 'stackTraceLimit', FRAMES_MAX);
    const trace = new Error();
    Reflect.set(Error, 'stackTraceLimit', limit);
    return String(trace.stack).includes(this.#name);
  }
}

/** Waits for `closed`, unless one of the calls that hold it up awaits this function. */
export async function untilClosed(closed: Promise<void>, calls: readonly OwnCalls[]): Promise<void> {
  const ended = new AbortController();
  const end = (): void => ended.abort();
  closed.then(end, end);
  // The first pause lets the caller begin to await.
  for (let wait_ms = 1; calls.length > 0; wait_ms = CHECK_MS) {
    await pause(wait_ms, ended.signal);
    if (ended.signal.aborted) break;
    if (calls.some((each) => each.awaitsCaller())) return;
  }
  await closed;
}
