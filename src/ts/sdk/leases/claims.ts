/** What the calls of `inbox.claim` mean for the settlement of their message. */
import { argumentError } from '../base/errors.js';
import type { StepAction } from './workflow_run.js';

/** One call of `inbox.claim` with work. */
export interface ClaimCall {
  /** Equal for calls with the same name in the same step. */
  readonly key: string;
  readonly action: StepAction | undefined;
}

/** An error, in an object because any value can be thrown. */
type Problem = { readonly error: unknown };

/** The claims of one delivery. */
export class Claims {
  readonly running: Set<ClaimCall> = new Set();
  /** Called when the application gives the message back. */
  readonly give_back_listeners: (() => void)[] = [];
  readonly #failures = new Map<string, ClaimCall & Problem>();

  /** Prevents the ack until a call with the same key succeeds. The outcome of a step that has timed out does not count. */
  noteFailure(call: ClaimCall, error: unknown): void {
    if (call.action?.timeout === undefined) this.#failures.set(call.key, { error, ...call });
  }

  /** Forgets the failures of earlier calls with the same key. */
  noteSuccess({ key }: ClaimCall): void {
    this.#failures.delete(key);
  }

  /** Returns the failure of a call with the same key, unless a later one has succeeded. */
  failureOf({ key }: ClaimCall): Problem | undefined {
    return this.#failures.get(key);
  }

  /** Tells the listeners that the application has called `nack`, `release` or `postpone`. */
  noteGivenBack(): void {
    for (const listener of this.give_back_listeners.splice(0)) listener();
  }

  /** Returns why the message must not be acknowledged, or with `step`, why that step must not be recorded. */
  findProblem(step?: StepAction): Problem | undefined {
    const counts = ({ action }: ClaimCall): boolean =>
      step === undefined ? action?.timeout === undefined : action === step;
    if (![...this.running].some(counts)) return [...this.#failures.values()].find(counts);
    return { error: argumentError('inbox.claim is still running: await it and the commit before you return or ack') };
  }
}
