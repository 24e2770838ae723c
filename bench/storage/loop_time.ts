/** Measures the time that the main thread spends on a piece of work. */
import { openSync, readSync } from 'node:fs';
import { type EventLoopUtilization, performance } from 'node:perf_hooks';

/**
 * `loop_ns` is the time in which the event loop was not waiting for events, so it includes time lost to other threads
 * and processes. `thread_cpu_ns` is the main thread's CPU time (NaN without /proc), and `process_cpu_ns` that of all
 * threads.
 */
export interface LoopTime {
  readonly loop_ns: number;
  readonly thread_cpu_ns: number;
  readonly process_cpu_ns: number;
}

/** A stopwatch for `LoopTime`. */
export class LoopClock {
  readonly #loop: EventLoopUtilization = performance.eventLoopUtilization();
  readonly #thread_ns = threadCpuNs();
  readonly #process_us = process.cpuUsage();

  /** Returns the time since construction. */
  read(): LoopTime {
    const { user, system } = process.cpuUsage(this.#process_us);
    return {
      loop_ns: performance.eventLoopUtilization(this.#loop).active * 1e6,
      thread_cpu_ns: threadCpuNs() - this.#thread_ns,
      process_cpu_ns: (user + system) * 1000,
    };
  }
}

/** Processor time of this thread since it began; NaN where there is no /proc. */
export function threadCpuNs(): number {
  if (schedstat_file === null) return Number.NaN;
  const bytes = readSync(schedstat_file, schedstat_buffer, 0, schedstat_buffer.length, 0);
  return Number(schedstat_buffer.toString('latin1', 0, bytes).split(' ')[0]);
}

const schedstat_buffer = Buffer.alloc(128);
/** Stays open, because turn_watch.ts reads it every 2 ms. */
const schedstat_file = openSchedstat();

function openSchedstat(): number | null {
  try {
    return openSync('/proc/thread-self/schedstat', 'r');
  } catch {
    return null;
  }
}
