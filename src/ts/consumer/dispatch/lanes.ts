import { assert } from '../../errors.js';

/** Identifies a lane: a FIFO queue of tasks that must not overlap, such as the items of one key. */
export type LaneKey = string | number;

/** A running or waiting unit of work. */
export interface Task {
  readonly run: (task: Task) => void;
  /** The lanes that the task occupies. */
  lane_keys: readonly LaneKey[];
  /** Number of lanes in which the task waits for a predecessor. */
  blocked: number;
  /** The task's direct successors, at most one per lane. */
  followers: Follower[] | null;
}

interface Follower {
  readonly lane_key: LaneKey;
  readonly task: Task;
}

/**
 * Schedules tasks. Tasks that share a lane run one at a time, in order of arrival. Other tasks run concurrently, up to
 * a limit. A task can occupy several lanes. A consumer uses one instance for all fetches of a queue, so the items of a
 * key stay in order across fetches. Callers must bound the number of waiting tasks.
 */
export class Lanes {
  readonly #concurrent_max: number;
  /** The last task of each lane. An entry exists while the lane is busy. */
  #last = new Map<LaneKey, Task>();
  /** FIFO of unblocked tasks, and of callbacks that resume suspended tasks, waiting for a concurrency slot. */
  #ready: (Task | (() => void))[] = [];
  #ready_head = 0;
  #running = 0;
  /** Whether `#startReady` is on the call stack. */
  #starting = false;

  constructor(concurrent_max: number) {
    assert(Number.isInteger(concurrent_max) && concurrent_max >= 1, 'the concurrency limit is a positive integer');
    this.#concurrent_max = concurrent_max;
  }

  /** Number of tasks that hold a concurrency slot. */
  get running(): number {
    return this.#running;
  }

  /**
   * Calls `run` after all earlier tasks that share one of `lane_keys`. The keys must be distinct, and `run` must not
   * throw. The task lasts until it is passed to `finish`. A task without keys waits only for a concurrency slot.
   */
  enter(lane_keys: readonly LaneKey[], run: (task: Task) => void): void {
    const task: Task = { run, lane_keys, blocked: 0, followers: null };
    for (const key of lane_keys) {
      const before = this.#last.get(key);
      this.#last.set(key, task);
      if (before === undefined) continue;
      task.blocked += 1;
      const follower = { lane_key: key, task };
      if (before.followers === null) before.followers = [follower];
      else before.followers.push(follower);
    }
    if (task.blocked > 0) return;
    this.#ready.push(task);
    this.#startReady();
  }

  /** Ends a running task, which frees its lanes and its concurrency slot. */
  finish(task: Task): void {
    this.#running -= 1;
    assert(this.#running >= 0, 'a task finishes once');
    this.#leave(task, task.lane_keys, task.followers);
  }

  /** Releases all lanes of a running task except `kept`, which unblocks its successors in the released lanes. */
  keepOnly(task: Task, kept: ReadonlySet<LaneKey>): void {
    const released = task.lane_keys.filter((key) => !kept.has(key));
    const followers = task.followers ?? [];
    task.lane_keys = task.lane_keys.filter((key) => kept.has(key));
    task.followers = followers.filter(({ lane_key }) => kept.has(lane_key));
    this.#leave(
      task,
      released,
      followers.filter(({ lane_key }) => !kept.has(lane_key)),
    );
  }

  /** Frees the calling task's concurrency slot until `over` resolves, then waits for a slot. `over` must not reject. */
  async suspend(over: Promise<void>): Promise<void> {
    this.#running -= 1;
    this.#startReady();
    await over;
    await new Promise<void>((resolve) => {
      this.#ready.push(resolve);
      this.#startReady();
    });
  }

  #startReady(): void {
    // A task may finish within its `run`. A long series of such tasks would otherwise overflow the stack.
    if (this.#starting) return;
    this.#starting = true;
    while (this.#running < this.#concurrent_max) {
      const task = this.#ready[this.#ready_head];
      if (task === undefined) break;
      this.#ready_head += 1;
      // Drop the started entries once they fill half the array. Under steady load the FIFO never becomes empty, so
      // waiting for that would let the array grow forever.
      if (2 * this.#ready_head >= this.#ready.length) {
        this.#ready = this.#ready.slice(this.#ready_head);
        this.#ready_head = 0;
      }
      this.#running += 1;
      if (typeof task === 'function') task();
      else task.run(task);
    }
    this.#starting = false;
  }

  /** Releases the lanes `lane_keys`, and unblocks the task's `followers` in them. */
  #leave(task: Task, lane_keys: readonly LaneKey[], followers: readonly Follower[] | null): void {
    for (const key of lane_keys) if (this.#last.get(key) === task) this.#last.delete(key);
    // Once a Map is in the old generation, V8 allocates each of its later hash tables there too. Those tables would
    // keep finished tasks and their items alive until a full collection.
    if (this.#last.size === 0) this.#last = new Map();
    if (followers !== null) {
      for (const { task: next } of followers) {
        next.blocked -= 1;
        if (next.blocked === 0) this.#ready.push(next);
      }
    }
    this.#startReady();
  }
}
