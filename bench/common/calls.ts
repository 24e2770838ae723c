/**
 * Calls under load, measured for a bounded time after a warm-up. A closed load has callers that each wait for their answer before
 * the next call; an open one begins calls at a rate, whether earlier ones were answered or not. A call costs one promise besides its own:
 * with 10,000 under way in this process all others would be part of the figures.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { LatencyHistogram } from './latencies.js';
import type { Cost, Latencies } from './row.js';
import { UsageWatch, type WatchedServer } from './usage.js';

/** The first part of what is measured comes on top, unmeasured: this share of it, at least `WARM_UP_MIN_MS`. */
const WARM_UP_SHARE = 0.2;
const WARM_UP_MIN_MS = 300;
/** What a timer is late by itself, which is no wait that the load would have made anybody suffer. */
const TIMER_MS = 2;

export interface MeasuredCalls {
  readonly seconds: number;
  /** Of one call. */
  readonly items: number;
  readonly payload_bytes: number;
  /** Whose cost is watched, besides this process. */
  readonly servers: readonly WatchedServer[];
  /** False: it failed. */
  readonly call: (caller: number) => Promise<boolean>;
  /** The warm-up is over. */
  readonly onStart?: () => void;
}

export interface CallFigures extends Latencies, Cost {
  readonly items_per_s: number;
  readonly failed: number;
}

/** So many callers, one call of each at a time. */
export function closedCalls(options: MeasuredCalls & { readonly callers: number }): Promise<CallFigures> {
  return measured(options, (call, signal) => {
    const run = (caller: number): Promise<void> =>
      new Promise((resolve) => {
        const goOn = (): void => (signal.aborted ? resolve() : call(caller, performance.now(), goOn));
        goOn();
      });
    return Promise.all(Array.from({ length: options.callers }, (_, caller) => run(caller)));
  });
}

/** Calls at a rate. The time of a call runs from when it was due, not from when this busy process came to it. */
export function openCalls(options: MeasuredCalls & { readonly calls_per_s: number }): Promise<CallFigures> {
  return measured(options, (call, signal) => begin(options.calls_per_s, signal, call));
}

/** Begins calls at a rate until `signal` fires or one rejects; resolves when all have ended, or rejects then. */
export async function paced(
  calls_per_s: number,
  signal: AbortSignal,
  call: (number: number, due_ms: number) => Promise<unknown>,
): Promise<void> {
  const failed = new AbortController();
  await begin(calls_per_s, AbortSignal.any([signal, failed.signal]), (number, due_ms, onEnd) => {
    call(number, due_ms)
      .catch((error: unknown) => failed.abort(error))
      .then(onEnd);
  });
  failed.signal.throwIfAborted();
}

/**
 * The same with calls that say when they end. They are counted only: of thousands in a Set V8 finds out late which of them have ended, and
 * copies those that have not.
 */
async function begin(calls_per_s: number, signal: AbortSignal, call: Call): Promise<void> {
  const from_ms = performance.now();
  let running = 0;
  let onLastEnd = (): void => undefined;
  const onEnd = (): void => {
    running -= 1;
    if (running === 0) onLastEnd();
  };
  for (let begun = 0; !signal.aborted; ) {
    const now_ms = performance.now();
    for (; from_ms + (begun * 1_000) / calls_per_s <= now_ms; begun += 1) {
      const due_ms = from_ms + (begun * 1_000) / calls_per_s + TIMER_MS;
      running += 1;
      call(begun, Math.min(now_ms, due_ms), onEnd);
    }
    await delay(1);
  }
  if (running === 0) return;
  await new Promise<void>((resolve) => {
    onLastEnd = resolve;
  });
}

/** Makes a call that began then, and calls `onEnd` when it has its answer. */
type Call = (caller: number, began_ms: number, onEnd: () => void) => void;

async function measured(
  { seconds, items, payload_bytes, servers, call, onStart }: MeasuredCalls,
  load: (call: Call, signal: AbortSignal) => Promise<unknown>,
): Promise<CallFigures> {
  const times = new LatencyHistogram();
  let failed = 0;
  let counts = false;
  const end = new AbortController();
  const errors: unknown[] = [];
  const running = load((caller, began_ms, onEnd) => {
    const onAnswer = (done: boolean): void => {
      if (done) {
        if (counts) times.record(performance.now() - began_ms);
        onEnd();
      } else {
        failed += 1;
        // What is refused at once must not keep the timers from their turn.
        setTimeout(onEnd, 1);
      }
    };
    call(caller).then(onAnswer, (error) => {
      errors.push(error);
      end.abort();
      onEnd();
    });
  }, end.signal);
  await delay(Math.max(WARM_UP_MIN_MS, seconds * 1_000 * WARM_UP_SHARE));
  const watch = await UsageWatch.start(servers);
  onStart?.();
  const from_ms = performance.now();
  counts = true;
  await delay(seconds * 1_000);
  counts = false;
  const elapsed_s = (performance.now() - from_ms) / 1_000;
  const done = times.count * items;
  const cost = await watch.cost(done, payload_bytes);
  end.abort();
  await running;
  if (errors.length > 0) throw errors[0];
  return { items_per_s: done / elapsed_s, ...times.quantiles(), ...cost, failed };
}
