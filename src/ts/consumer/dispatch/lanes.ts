import { assert } from '../../errors.js';

/** How many handlers of one queue run at the same time unless the caller says otherwise. */
export const HANDLERS_CONCURRENT_MAX = 100;

/** Names a lane. */
export type LaneKey = string | number;

/** A task that runs, or waits to. */
export interface Task {
  readonly run: (task: Task) => Promise<void>;
  /** Where others wait for it. */
  lane_keys: readonly LaneKey[];
  /** In how many of its lanes another task is in front. */
  blocked: number;
  /** The tasks right behind this one, one for each lane that has any. */
  behind: Follower[] | null;
}

interface Follower {
  readonly lane_key: LaneKey;
  readonly task: Task;
}

/**
 * Runs handlers: tasks of one lane strictly one after the other in the order in which they came, tasks without a lane in
 * common at the same time, up to a limit. A task may have several lanes: it runs alone in each of them. Lanes live as
 * long as this object, so the order of a key holds across fetches too. What waits is bounded by the callers.
 */
export class Lanes {
  readonly #concurrent_max: number;
  /** The last task of each lane. An entry exists while the lane is busy. */
  readonly #last = new Map<LaneKey, Task>();
  /** What waits for a free place, oldest first: tasks with nothing in front of them, and how those go on that rested. */
  #ready: (Task | (() => void))[] = [];
  #ready_head = 0;
  #running = 0;

  /** `concurrent_max`: how many tasks run at the same time, at least 1. */
  constructor(concurrent_max: number = HANDLERS_CONCURRENT_MAX) {
    assert(Number.isInteger(concurrent_max) && concurrent_max >= 1, 'at least one handler must be able to run');
    this.#concurrent_max = concurrent_max;
  }

  /** How many tasks run now. */
  get running(): number {
    return this.#running;
  }

  /** How many lanes have a task that runs or waits. */
  get busy_lanes(): number {
    return this.#last.size;
  }

  /** Calls `run`, which never rejects, after all earlier tasks with one of its `lane_keys`, which differ; none means no order. */
  enter(lane_keys: readonly LaneKey[], run: (task: Task) => Promise<void>): void {
    const task: Task = { run, lane_keys, blocked: 0, behind: null };
    for (const key of lane_keys) {
      const before = this.#last.get(key);
      this.#last.set(key, task);
      if (before === undefined) continue;
      task.blocked += 1;
      const follower = { lane_key: key, task };
      if (before.behind === null) before.behind = [follower];
      else before.behind.push(follower);
    }
    if (task.blocked > 0) return;
    this.#ready.push(task);
    this.#startReady();
  }

  /** A task that runs leaves all its lanes but these: what is behind it there goes on. */
  keepOnly(task: Task, kept: ReadonlySet<LaneKey>): void {
    const left = task.lane_keys.filter((key) => !kept.has(key));
    const behind = task.behind ?? [];
    task.lane_keys = task.lane_keys.filter((key) => kept.has(key));
    task.behind = behind.filter(({ lane_key }) => kept.has(lane_key));
    this.#leave(
      task,
      left,
      behind.filter(({ lane_key }) => !kept.has(lane_key)),
    );
  }

  /** A task that runs has others run in its place until `over` resolves, which never rejects; then it waits for a place. */
  async rest(over: Promise<void>): Promise<void> {
    this.#running -= 1;
    this.#startReady();
    await over;
    await new Promise<void>((resolve) => {
      this.#ready.push(resolve);
      this.#startReady();
    });
  }

  #startReady(): void {
    while (this.#running < this.#concurrent_max) {
      const task = this.#ready[this.#ready_head];
      if (task === undefined) break;
      this.#ready_head += 1;
      // What was started is let go of: something may always wait.
      if (2 * this.#ready_head >= this.#ready.length) {
        this.#ready = this.#ready.slice(this.#ready_head);
        this.#ready_head = 0;
      }
      this.#running += 1;
      if (typeof task === 'function') task();
      else void this.#runTask(task);
    }
  }

  async #runTask(task: Task): Promise<void> {
    await task.run(task);
    this.#running -= 1;
    assert(this.#running >= 0, 'a task finishes once');
    this.#leave(task, task.lane_keys, task.behind);
  }

  /** `behind`: the followers in these lanes. */
  #leave(task: Task, lane_keys: readonly LaneKey[], behind: readonly Follower[] | null): void {
    for (const key of lane_keys) if (this.#last.get(key) === task) this.#last.delete(key);
    if (behind !== null) {
      for (const { task: next } of behind) {
        next.blocked -= 1;
        if (next.blocked === 0) this.#ready.push(next);
      }
    }
    this.#startReady();
  }
}
