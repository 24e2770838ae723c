/**
 * Finds out whether a handler awaits the `close` that waits for it. An AsyncLocalStorage would slow down every promise of
 * the process, and could not tell that handler from one that only starts the `close`. V8's async stack traces cost
 * nothing until one is taken, and list the functions that await the present one.
 *
 * Each worker tests whether stack traces do that. If not, as in Bun, it uses the estimate of call_contexts.ts.
 */

import { shared } from '../../common/copies.js';
import { now } from '../base/clock.js';
import { pause } from '../base/waiting.js';
import type { Lease } from '../leases/lease.js';
import { type Call, callInContext, runningCall, untilClosedInCall } from './call_contexts.js';

/** A handler may start a `close` and await it later, so the check is repeated this often. */
const CHECK_MS = 100;
const FRAMES_MAX = 1_000;

const ignore = (): void => undefined;
const workers = shared('workers', { count: 0 });

/** The calls of an application's functions that one worker waits for. */
export class OwnCalls {
  /** Awaits a call in a function whose name stands for this worker in a stack trace. */
  readonly mark: (call: unknown) => Promise<unknown>;
  readonly #name = `phxqueueWorker${++workers.count}Call`;
  readonly #takeUnmarked: () => Iterable<Promise<unknown>>;
  readonly #timeout_ms: number;
  #has_traces = false;

  /** `takeUnmarked` returns each running call once for which a mark at its start would have been too expensive. */
  constructor(timeout_ms: number, takeUnmarked: () => Iterable<Promise<unknown>>) {
    this.mark = Object.defineProperty(async (call: unknown) => await call, 'name', { value: this.#name });
    this.#timeout_ms = timeout_ms;
    this.#takeUnmarked = takeUnmarked;
    void this.mark(this.#testTraces().then(ignore, ignore));
  }

  /** Calls a function of the application, so that `enclosing_call` can find the call. The steps of `lease` restart its time. */
  call<Argument>(run: (argument: Argument) => unknown, argument: Argument, lease?: Lease): unknown {
    return this.#has_traces ? run(argument) : this.#callInContext(run.bind(undefined, argument), lease);
  }

  #callInContext(run: () => unknown, lease: Lease | undefined): Promise<unknown> {
    const called_ms = now();
    const startedMs = (): number => Math.max(called_ms, lease?.handler.step_clock?.restartedMs(true) ?? 0);
    return callInContext(this, { timeout_ms: this.#timeout_ms, startedMs }, run);
  }

  /** Without stack traces: the call that has started the running function, if that call has not ended. */
  get enclosing_call(): Call | undefined {
    return runningCall(this);
  }

  /** Whether one of these calls awaits the running function. */
  awaitsCaller(): boolean {
    if (!this.#has_traces) return false;
    for (const call of this.#takeUnmarked()) void this.mark(call);
    return this.#isInTrace();
  }

  async #testTraces(): Promise<void> {
    await Promise.resolve();
    this.#has_traces = this.#isInTrace();
  }

  #isInTrace(): boolean {
    const limit = Error.stackTraceLimit;
    Reflect.set(Error, 'stackTraceLimit', FRAMES_MAX);
    const trace = new Error();
    Reflect.set(Error, 'stackTraceLimit', limit);
    return String(trace.stack).includes(this.#name);
  }
}

/** Waits for `closed`, unless one of the calls that hold it up awaits this function. */
export function untilClosed(closed: Promise<void>, calls: readonly OwnCalls[], timeout_ms: number): Promise<void> {
  const [call] = calls.flatMap(({ enclosing_call }) => enclosing_call ?? []);
  return call === undefined ? untilClosedOrTraced(closed, calls) : untilClosedInCall(closed, call, timeout_ms);
}

async function untilClosedOrTraced(closed: Promise<void>, calls: readonly OwnCalls[]): Promise<void> {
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
