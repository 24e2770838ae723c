import { type Environment, sleep } from '../../../../../common/time/environment.js';

/** The searches let the event loop run after this much work. */
const TURN_MS = 3;
/** While the replica has other work, they then rest for this multiple of their time. */
const REST_FACTOR = 5;
/** A stall of the process looks like work, and must not cause a long rest. */
const REST_MS_MAX = 200;
/** A replica counts as busy for up to this long after a commit. */
const BUSY_MS = 100;
/** The rest of a read's time is not its own: it waits for the disk, or for other work. */
const READ_MS_MAX = 2;

/** The time that all searches of a replica share. They run one at a time, which also bounds their memory. */
export class SearchBudget {
  readonly #environment: Environment;
  readonly #countCommits: () => number;
  #last: Promise<unknown> = Promise.resolve();
  /** The work since the last rest, up to the time `#counted_ms`. */
  #spent_ms = 0;
  #counted_ms = 0;
  /** The number of commits before the last rest, and the end of that rest. */
  #commits = 0;
  #rested_ms = Number.NEGATIVE_INFINITY;
  #busy_until_ms = Number.NEGATIVE_INFINITY;

  /** The result of `countCommits` must change with every commit of the replica. */
  constructor(environment: Environment, countCommits: () => number) {
    this.#environment = environment;
    this.#countCommits = countCommits;
  }

  /** Runs a search after the earlier ones. It may await only `pause` and `read`. */
  run<Result>(search: () => Promise<Result>): Promise<Result> {
    const running = this.#last.then(() => {
      this.#counted_ms = this.#environment.monotonic_ms();
      return search();
    });
    const count = (): void => this.#count();
    this.#last = running.then(count, count);
    return running;
  }

  /** Await this between the steps of a search. */
  async pause(): Promise<void> {
    this.#count();
    if (this.#spent_ms < TURN_MS) return;
    const commits = this.#countCommits();
    if (commits !== this.#commits) this.#busy_until_ms = this.#rested_ms + BUSY_MS;
    this.#commits = commits;
    const is_busy = this.#counted_ms < this.#busy_until_ms;
    await sleep(this.#environment, is_busy ? Math.min(Math.ceil(REST_FACTOR * this.#spent_ms), REST_MS_MAX) : 0);
    this.#spent_ms = 0;
    this.#rested_ms = this.#counted_ms = this.#environment.monotonic_ms();
  }

  /** Awaits a read of the log that the search has just begun. */
  async read<Result>(reading: Promise<Result>): Promise<Result> {
    this.#count();
    const result = await reading;
    this.#count(READ_MS_MAX);
    return result;
  }

  #count(ms_max = Number.POSITIVE_INFINITY): void {
    const now_ms = this.#environment.monotonic_ms();
    this.#spent_ms += Math.min(now_ms - this.#counted_ms, ms_max);
    this.#counted_ms = now_ms;
  }
}
