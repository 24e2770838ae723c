/** One call of a method of `message.step`. */
import type { Action } from './actions.js';

/** The kind of the entry that a call records. `continueAsNew` records none. */
export type CallKind = 'run' | 'spawn' | 'sleep' | 'signal' | 'any_signal' | 'join' | 'invoke' | 'continue';

/** A promise that knows whether anything awaits it. That tells a handled failure from one that the handler missed. */
class StepPromise<Value> extends Promise<Value> {
  is_awaited = false;
}

// `await`, `then` and `Promise.all` all read the constructor. If that is `Promise`, they need no wrapper around the promise.
Object.defineProperty(StepPromise.prototype, 'constructor', {
  get(this: StepPromise<unknown>) {
    this.is_awaited = true;
    return Promise;
  },
});

/** The facts about a call that do not depend on the type of its value. */
export interface Call {
  readonly name: string;
  readonly kind: CallKind;
  /** The action whose code has made the call. It is undefined if the handler itself has. */
  readonly parent: Action | undefined;
  /** The number of failures that the run had seen before the call. */
  readonly earlier_failures: number;
  /** The number of values that the handler had got before the call. */
  readonly earlier_values: number;
  /** False for a step with `abortable: false`, and for the steps inside it. */
  is_abortable: boolean;
  /** True for a step with `retry`, and for the steps inside it. */
  has_retry: boolean;
  /** The failed attempts of a step with `retry` that the journal has. */
  failed_attempts: number;
  readonly promise: { readonly is_awaited: boolean };
  /** Without `may_end_process`, the rejection is harmless even if nothing awaits the promise. */
  reject(error: unknown, may_end_process: boolean): void;
}

/** The name of the outermost step around a call, if there is one. */
export function outerOf({ parent }: Call): string | undefined {
  return parent && (outerOf(parent.call) ?? parent.call.name);
}

/** A call, with the promise that its caller gets. */
export class StepCall<Value> implements Call {
  readonly name: string;
  readonly kind: CallKind;
  readonly parent: Action | undefined;
  readonly earlier_failures: number;
  readonly earlier_values: number;
  is_abortable: boolean;
  has_retry: boolean;
  failed_attempts = 0;
  readonly promise: StepPromise<Value>;
  resolve!: (value: Value) => void;
  #reject!: (error: unknown) => void;

  constructor(name: string, kind: CallKind, parent: Action | undefined, earlier: { failures: number; values: number }) {
    this.name = name;
    this.kind = kind;
    this.parent = parent;
    this.earlier_failures = earlier.failures;
    this.earlier_values = earlier.values;
    this.is_abortable = parent?.call.is_abortable ?? true;
    this.has_retry = parent?.call.has_retry ?? false;
    this.promise = new StepPromise<Value>((resolve, reject) => {
      this.resolve = resolve;
      this.#reject = reject;
    });
  }

  reject(error: unknown, may_end_process: boolean): void {
    const { is_awaited } = this.promise;
    if (!may_end_process) this.promise.catch(() => undefined);
    // That handler does not count as an `await`.
    this.promise.is_awaited = is_awaited;
    this.#reject(error);
  }
}
