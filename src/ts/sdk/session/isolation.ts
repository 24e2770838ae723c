import { startTimer, stopTimer } from '../base/clock.js';
import { ConditionVariable } from '../base/waiting.js';

/** The longest time for which the workers stop receiving at a stretch. */
const PAUSE_MS_MAX = 10_000;
/** An isolated message waits at most this many periods for the other handlers. Workers pause in every second one. */
const WAIT_PERIODS = 5;
/** Sharing outlasts its suspects by this time. Otherwise quick handlers would get one suspect in each reply. */
const LINGER_MS = 250;

/** What `Isolation` needs to know of a worker. */
export interface Isolated {
  /** The number of the worker's unsettled messages, plus 1 while it receives. */
  readonly load: number;
  /** Whether the worker has a message on its last attempt, or a receive that may bring one. */
  readonly is_at_risk: boolean;
  /** How long a handler of the worker may run. */
  readonly timeout_ms: number;
  /** Ends the worker's receive. */
  stopReceiving(): void;
}

/**
 * Keeps a suspect, a message that may crash the process, from making dead letters of a client's other messages. It either
 * runs alone, or shares the process with messages that have an attempt to spare. Every pause and wait is limited,
 * because a handler may be waiting for a message that is kept away.
 */
export class Isolation {
  /** Notified whenever the state of a worker or of this object changes. */
  readonly changes = new ConditionVariable();
  readonly workers = new Set<Isolated>();
  /** No worker receives while this is set. */
  is_paused = false;
  /** Whether a message is being isolated. A worker gives back another such message while this is set. */
  is_taken = false;
  /** Whether suspects share the process. A worker gives back a message that must run alone while this is set. */
  is_sharing = false;
  /** The calls of `runShared` whose suspects keep last attempts away. */
  readonly #shared = new Set<{ readonly count: number }>();
  /** Whether a suspect has arrived or ended since the time limit of the sharing last began. */
  #has_progress = false;
  #may_start_suspects = false;

  /** The field of that name for a receive. It is above 0 for as long as `is_sharing` is set. */
  get suspects_held(): number {
    let suspects = 0;
    for (const { count } of this.#shared) suspects += count;
    return Math.max(suspects, Number(this.is_sharing));
  }

  /** Like `runAlone` for `count` suspects, but it waits only until no worker is at risk, and pauses none. */
  async runShared(count: number, closing: AbortSignal, handle: () => Promise<unknown>): Promise<void> {
    const call = { count };
    this.#shared.add(call);
    this.#noteProgress();
    if (!this.is_sharing) void this.#continueSharing();
    await this.changes.until(() => closing.aborted || this.#may_start_suspects);
    await handle();
    if (this.#shared.delete(call)) this.#noteProgress();
  }

  /**
   * Calls `handle` for `count` unsettled messages, once they are the client's only ones or `closing` has fired.
   * `handle` must resolve when they are settled, and must not reject.
   */
  async runAlone(count: number, closing: AbortSignal, handle: () => Promise<unknown>): Promise<void> {
    const pause_ms = this.#pause_ms;
    const mayStart = (): boolean => closing.aborted || this.#load === count;
    this.is_taken = true;
    for (let periods = 1; ; periods += 2) {
      this.#pause();
      if ((await this.within(pause_ms, mayStart)) || periods >= WAIT_PERIODS) break;
      this.#resume();
      await this.within(pause_ms, () => closing.aborted);
    }
    let is_settled = false;
    void handle().then(() => {
      is_settled = true;
      this.changes.notify();
    });
    await this.within(pause_ms, () => is_settled);
    this.#resume();
    await this.within((WAIT_PERIODS - 1) * pause_ms, () => is_settled);
    this.is_taken = false;
    this.changes.notify();
  }

  async #continueSharing(): Promise<void> {
    this.is_sharing = true;
    for (const worker of this.workers) worker.stopReceiving();
    await this.within(WAIT_PERIODS * this.#pause_ms, () => ![...this.workers].some((worker) => worker.is_at_risk));
    this.#may_start_suspects = true;
    this.changes.notify();
    // The limit begins again with each suspect's end, because those of a batch worker run one after the other.
    while (this.#has_progress) {
      this.#has_progress = false;
      await this.within(this.#shared.size > 0 ? WAIT_PERIODS * this.#pause_ms : LINGER_MS, () => this.#has_progress);
    }
    this.#shared.clear();
    this.is_sharing = this.#may_start_suspects = false;
    this.changes.notify();
  }

  #noteProgress(): void {
    this.#has_progress = true;
    this.changes.notify();
  }

  /** A handler may wait for a paused worker, so the limits must stay below that handler's timeout. */
  get #pause_ms(): number {
    const timeout_ms = Math.min(...[...this.workers].map((worker) => worker.timeout_ms));
    return Math.min(PAUSE_MS_MAX, timeout_ms / (3 * WAIT_PERIODS));
  }

  get #load(): number {
    let load = 0;
    for (const worker of this.workers) load += worker.load;
    return load;
  }

  /** A worker whose receive has ended this way releases any messages that it still gets. */
  #pause(): void {
    this.is_paused = true;
    for (const worker of this.workers) worker.stopReceiving();
  }

  #resume(): void {
    this.is_paused = false;
    this.changes.notify();
  }

  /** Waits at most `wait_ms` for a condition, and returns whether it holds. */
  async within(wait_ms: number, isMet: () => boolean): Promise<boolean> {
    let is_over = false;
    const timer = startTimer(() => {
      is_over = true;
      this.changes.notify();
    }, wait_ms);
    await this.changes.until(() => is_over || isMet());
    stopTimer(timer);
    return isMet();
  }
}
