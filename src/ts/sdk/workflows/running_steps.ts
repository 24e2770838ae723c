/** Tells the server which steps run for long, so that the status of their messages names them. */
import { startTimer } from '../base/clock.js';
import { BATCH_MESSAGES_MAX } from '../base/limits.js';
import { pathOf } from '../formats/wire.js';
import type { Session } from '../session/session.js';

/** A step is reported once it has run through a whole interval, so fast steps cost no request. */
const INTERVAL_MS = 1_000;
/** A report is repeated after this many intervals, because a failover loses it. */
const REPEAT_INTERVALS = 15;
const REQUEST_OPTIONS = { failFast: true, timeoutMs: 3_000 };

/** A step whose action has not ended. */
export interface RunningStep {
  readonly queue: string;
  readonly receipt: string;
  readonly name: string;
}

const of_session = new WeakMap<Session, RunningSteps>();

/** The running steps of one client. */
export class RunningSteps {
  readonly #session: Pick<Session, 'request'>;
  readonly #interval_ms: number;
  /** The number of the interval at whose end each step is to be reported. The oldest step comes first. */
  readonly #steps = new Map<RunningStep, number>();
  #interval = 0;
  #is_active = false;

  constructor(session: Pick<Session, 'request'>, interval_ms = INTERVAL_MS) {
    this.#session = session;
    this.#interval_ms = interval_ms;
  }

  static of(session: Session): RunningSteps {
    const steps = of_session.get(session) ?? new RunningSteps(session);
    of_session.set(session, steps);
    return steps;
  }

  /** Notes that a step runs until the returned function is called. */
  add(step: RunningStep): () => void {
    this.#steps.set(step, this.#interval + 1);
    if (!this.#is_active) this.#beginInterval();
    return () => this.#steps.delete(step);
  }

  #beginInterval(): void {
    this.#is_active = this.#steps.size > 0;
    if (this.#is_active) startTimer(() => void this.#endInterval(), this.#interval_ms)?.unref();
  }

  async #endInterval(): Promise<void> {
    const due = this.#takeDue();
    this.#interval += 1;
    for (const [queue, all] of due) {
      for (let at = 0; at < all.length; at += BATCH_MESSAGES_MAX) {
        const body = { steps: all.slice(at, at + BATCH_MESSAGES_MAX) };
        // An older server lacks the route, and no workflow depends on a report.
        await this.#session
          .request('POST', pathOf(queue, 'running-steps'), { body, ...REQUEST_OPTIONS })
          .catch(() => undefined);
      }
    }
    this.#beginInterval();
  }

  /** Returns the steps to report, by queue. Of the concurrent steps of a message, only the oldest counts. */
  #takeDue(): Map<string, Omit<RunningStep, 'queue'>[]> {
    const due = new Map<string, Omit<RunningStep, 'queue'>[]>();
    const receipts = new Set<string>();
    for (const [step, interval] of this.#steps) {
      const { queue, receipt, name } = step;
      if (receipts.has(receipt)) continue;
      receipts.add(receipt);
      if (interval > this.#interval) continue;
      this.#steps.set(step, this.#interval + REPEAT_INTERVALS);
      const steps = due.get(queue) ?? [];
      due.set(queue, steps);
      steps.push({ receipt, name });
    }
    return due;
  }
}
