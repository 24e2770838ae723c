/** The public types of `Step.run`. */

/** The argument of the function of `Step.run`. */
export interface StepContext {
  /**
   * The same in every attempt of this step, message and group. Pass it to a service that must act only once. It changes
   * with `continueAsNew`, and if a redrive removes the step's value. A replay uses the latest one.
   */
  readonly idempotencyKey: string;
  /** Counts the attempts of this step from 1. Without `retry`, they are those of the message since its last new step. */
  readonly attempt: number;
  /**
   * Fires like `message.signal`, and with the code `step_timeout` after the step's `timeoutMs`. With `abortable: false`,
   * an abort does not fire it.
   */
  readonly signal: AbortSignal;
}

/** The retries of one step. The message is suspended during a backoff, and uses none of its own attempts. */
export interface StepRetry {
  /**
   * From 1 to 1,000.
   * @default 5
   */
  readonly maxAttempts?: number | undefined;
  /**
   * The wait before the first retry. It doubles with each further one, and gets up to 50 % added at random.
   * @default 1000
   */
  readonly backoffMinMs?: number | undefined;
  /**
   * The longest wait before a retry.
   * @default 300000, or `backoffMinMs` if that is longer
   */
  readonly backoffMaxMs?: number | undefined;
}

/** Options of `Step.run`. */
export interface RunOptions {
  /**
   * Retries this step alone, so that the handler sees only its final failure, as a `StepFailedError`. It needs feature
   * level 5, and is refused inside another step, `inbox.once` and `workBatch`.
   * @default an error reaches the handler
   */
  readonly retry?: StepRetry | undefined;
  /**
   * Fails an attempt with `step_timeout` after this long, fires its signal and discards a later value; 0 means no limit.
   * @default no limit besides the worker's `timeoutMs`
   */
  readonly timeoutMs?: number | undefined;
  /**
   * Set this to false for a step that must happen, such as a refund, in a worker with `onAbort: 'throw'`. An abort then
   * neither fails the step, nor fires its signal, nor ends its backoff. It stays pending for the next other call.
   * @default true
   */
  readonly abortable?: boolean | undefined;
}
