/** Notices blocks of the event loop, so that a handler that computes does not use up the time limits of the others. */
import { now, STALL_MS_MIN, startTimer } from './clock.js';

/** The interval of the checks. Up to this much of each block goes unnoticed. */
const CHECK_MS = 100;

/** The handlers of one worker. */
export interface Handlers {
  readonly timeout_ms: number;
  /** Whether the worker keeps no message. */
  readonly is_idle: boolean;
  /** Counts the calls of the handler that are running, and adds one if any has ended after this time. */
  countCalls(since_ms: number): number;
  /** Gives the running calls the time of a block back. None gets more than `total_ms_max` for one time limit. */
  excuse(since_ms: number, until_ms: number, total_ms_max: number): void;
}

const watched = new Set<Handlers>();
let checked_ms = 0;

/** Watches the event loop for a worker until that is idle. */
export function watchBlocks(handlers: Handlers): void {
  if (watched.size === 0) {
    checked_ms = now();
    startTimer(beat, CHECK_MS)?.unref();
  }
  watched.add(handlers);
}

/**
 * Makes up for a block that has just ended. Call this before enforcing a time limit, whose timer may fire first.
 *
 * Nothing tells which handler has computed. Each therefore gets as much time as another one was allowed to take, and
 * one that has run alone gets none.
 */
export function excuseBlock(): void {
  const since_ms = checked_ms + CHECK_MS;
  checked_ms = now();
  if (checked_ms - since_ms < STALL_MS_MIN) return;
  const workers = [...watched].map((handlers) => ({ handlers, calls: handlers.countCalls(since_ms) }));
  for (const worker of workers) {
    const others = workers.filter((each) => each.calls > (each === worker ? 1 : 0));
    worker.handlers.excuse(since_ms, checked_ms, Math.max(0, ...others.map(({ handlers }) => handlers.timeout_ms)));
  }
}

function beat(): void {
  excuseBlock();
  for (const handlers of watched) if (handlers.is_idle) watched.delete(handlers);
  if (watched.size > 0) startTimer(beat, CHECK_MS)?.unref();
}
