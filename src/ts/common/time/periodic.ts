/**
 * The one timer of a process's periodic tasks. A wake-up costs an idle process more than most tasks do, so each task
 * runs at the multiples of its interval on the monotonic clock. Paxos heartbeats use the multiples of 100 ms too.
 */

/** Node.js timers can fire this much too early. */
const EARLY_MS = 2;

interface Task {
  readonly interval_ms: number;
  readonly run: () => void;
  due_ms: number;
}

/** A task that runs until it is stopped. */
export interface Periodic {
  stop(): void;
}

/** The clock and the timer of `PeriodicTasks`. */
export interface TaskClock {
  monotonic_ms(): number;
  after(delay_ms: number, run: () => void): () => void;
}

/** Runs periodic tasks on one timer. */
export class PeriodicTasks {
  readonly #clock: TaskClock;
  readonly #tasks = new Set<Task>();
  #wake_at_ms = Number.POSITIVE_INFINITY;
  #stopTimer: (() => void) | undefined;

  constructor(clock: TaskClock) {
    this.#clock = clock;
  }

  /** The first run comes after a half to one and a half intervals. Runs that a stall has missed are skipped. */
  every(interval_ms: number, run: () => void): Periodic {
    const task = { interval_ms, run, due_ms: nextRun(interval_ms, this.#clock.monotonic_ms()) };
    this.#tasks.add(task);
    this.#wakeBy(task.due_ms);
    return { stop: () => void this.#tasks.delete(task) };
  }

  #wakeBy(at_ms: number): void {
    if (at_ms >= this.#wake_at_ms) return;
    this.#stopTimer?.();
    this.#wake_at_ms = at_ms;
    this.#stopTimer = this.#clock.after(at_ms + EARLY_MS - this.#clock.monotonic_ms(), () => this.#runDue());
  }

  #runDue(): void {
    const now_ms = this.#clock.monotonic_ms();
    const due: Task[] = [];
    let next_ms = Number.POSITIVE_INFINITY;
    for (const task of this.#tasks) {
      if (task.due_ms <= now_ms) {
        task.due_ms = nextRun(task.interval_ms, now_ms);
        due.push(task);
      }
      next_ms = Math.min(next_ms, task.due_ms);
    }
    this.#wake_at_ms = Number.POSITIVE_INFINITY;
    this.#wakeBy(next_ms);
    for (const task of due) if (this.#tasks.has(task)) task.run();
  }
}

function nextRun(interval_ms: number, now_ms: number): number {
  return (Math.round(now_ms / interval_ms) + 1) * interval_ms;
}

const PROCESS_TASKS = new PeriodicTasks({
  monotonic_ms: () => performance.now(),
  after: (delay_ms, run) => {
    const timer = setTimeout(run, Math.max(delay_ms, 0)).unref();
    return () => clearTimeout(timer);
  },
});

/** Calls `run` at a fixed interval, on the process's shared timer. That timer does not keep the process alive. */
export function every(interval_ms: number, run: () => void): Periodic {
  return PROCESS_TASKS.every(interval_ms, run);
}
