/**
 * Runs inside the servers that are measured (`node --import`), and appends to a file the most processor time that the thread of the event
 * loop spent in one callback, and in one turn: without coming back to its timers. The latter is up to `SAMPLE_MS` too much.
 */
import { AsyncResource, createHook, executionAsyncResource } from 'node:async_hooks';
import { appendFile } from 'node:fs';
import { threadCpuNs } from '../storage/loop_time.js';
import { turnLine, turnsFile } from './turns.js';

const SAMPLE_MS = 2;
const WRITTEN_EVERY_MS = 250;
/** Shorter stretches count with the next one: to ask for the processor time takes two system calls. */
const STRETCH_MIN_MS = 0.5;

/** Cuts the time of this thread into stretches, and knows the processor time of the longest. */
class Stretches {
  #longest_ms = 0;
  #cpu_ns = threadCpuNs();
  #cut_ms = performance.now();

  cut(): void {
    const now_ms = performance.now();
    if (now_ms - this.#cut_ms < STRETCH_MIN_MS) return;
    // Has the kernel bring the thread's time up to date, which it does by itself only at its ticks.
    process.cpuUsage();
    const cpu_ns = threadCpuNs();
    this.#longest_ms = Math.max(this.#longest_ms, Math.min((cpu_ns - this.#cpu_ns) / 1e6, now_ms - this.#cut_ms));
    [this.#cpu_ns, this.#cut_ms] = [cpu_ns, now_ms];
  }

  /** In milliseconds, since the last call. */
  takeLongest(): number {
    const longest_ms = this.#longest_ms;
    this.#longest_ms = 0;
    return longest_ms;
  }
}

const path = turnsFile(process.cwd(), process.pid);
const [turns, callbacks] = [new Stretches(), new Stretches()];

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

/** Promise reactions, microtasks and ticks count with the callback that they follow: the event loop does not come in between. */
function followsCallback(resource: object): boolean {
  return resource instanceof Promise || resource instanceof AsyncResource || 'args' in resource;
}
