/**
 * Runs inside a measured server (`node --import`). It appends to a file the most CPU time that the main thread spent in
 * one callback and in one event-loop turn. A turn's time can be overstated by up to `SAMPLE_MS`.
 */
import { AsyncResource, createHook, executionAsyncResource } from 'node:async_hooks';
import { appendFile } from 'node:fs';
import { threadCpuNs } from '../storage/loop_time.js';
import { turnLine, turnsFile } from './turns.js';

const SAMPLE_MS = 2;
const WRITTEN_EVERY_MS = 250;
/** A shorter interval is merged into the next one, because reading the CPU time takes two system calls. */
const INTERVAL_MIN_MS = 0.5;

/** Divides this thread's time into intervals, and tracks the CPU time of the longest. */
class Intervals {
  #longest_ms = 0;
  #cpu_ns = threadCpuNs();
  #cut_ms = performance.now();

  cut(): void {
    const now_ms = performance.now();
    if (now_ms - this.#cut_ms < INTERVAL_MIN_MS) return;
    // Makes the kernel update the thread's CPU time, which it otherwise does only on its ticks.
    process.cpuUsage();
    const cpu_ns = threadCpuNs();
    this.#longest_ms = Math.max(this.#longest_ms, Math.min((cpu_ns - this.#cpu_ns) / 1e6, now_ms - this.#cut_ms));
    [this.#cpu_ns, this.#cut_ms] = [cpu_ns, now_ms];
  }

  /** Returns the longest interval since the previous call, in milliseconds. */
  takeLongest(): number {
    const longest_ms = this.#longest_ms;
    this.#longest_ms = 0;
    return longest_ms;
  }
}

const path = turnsFile(process.cwd(), process.pid);
const [turns, callbacks] = [new Intervals(), new Intervals()];

createHook({
  before: () => {
    if (!followsCallback(executionAsyncResource())) callbacks.cut();
  },
}).enable();
setInterval(() => turns.cut(), SAMPLE_MS).unref();
setInterval(() => {
  const longest = { at_ms: Date.now(), turn_ms: turns.takeLongest(), callback_ms: callbacks.takeLongest() };
  appendFile(path, turnLine(longest), () => undefined);
}, WRITTEN_EVERY_MS).unref();

/**
 * Promise reactions, microtasks and ticks count as part of the preceding callback: the event loop does not run between
 * them.
 */
function followsCallback(resource: object): boolean {
  return resource instanceof Promise || resource instanceof AsyncResource || 'args' in resource;
}
