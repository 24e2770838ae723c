/** One call of a method of `message.step`. */
import type { Action } from './actions.js';

/** The kind of the entry that a call records. `continueAsNew` records none. */
export type CallKind = 'run' | 'spawn' | 'sleep' | 'signal' | 'any_signal' | 'join' | 'invoke' | 'continue';

/** A promise that knows whether anything awaits it. That tells a handled failure from one that the handler missed. */
class StepPromise<Value> extends Promise<Value> {
  static override readonly [Symbol.species] = Promise;
  is_awaited = false;

  // biome-ignore lint/suspicious/noThenProperty: `await`, `catch` and `Promise.all` all call this method
  override then<A = Value, B = never>(
    onValue?: ((value: Value) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.is_awaited = true;
    return super.then(onValue, onError);
  }
}

/** The facts about a call that do not depend on the type of its value. */
export interface Call {
  readonly name: string;
  readonly kind: CallKind;
  /** The action whose code has made the call. It is undefined if the handler itself has. */
  readonly parent: Action | undefined;
  /** The number of failures that the run had seen before the call. */
  readonly earlier_failures: number;
  readonly promise: { readonly is_awaited: boolean };
  /** Without `may_end_process`, the rejection is harmless even if nothing awaits the promise. */
  reject(error: unknown, may_end_process: boolean): void;
}

/** A call, with the promise that its caller gets. */
export class StepCall<Value> implements Call {
  readonly name: string;
  readonly kind: CallKind;
  readonly parent: Action | undefined;
  readonly earlier_failures: number;
  readonly promise: StepPromise<Value>;
  resolve!: (value: Value) => void;
  #reject!: (error: unknown) => void;

  constructor(name: string, kind: CallKind, parent: Action | undefined, earlier_failures: number) {
    this.name = name;
    this.kind = kind;
    this.parent = parent;
    this.earlier_failures = earlier_failures;
    this.promise = new StepPromise<Value>((resolve, reject) => {
      this.resolve = resolve;
      this.#reject = reject;
    });
  }

  reject(error: unknown, may_end_process: boolean): void {
    // This handles the rejection without counting as an `await`.
    if (!may_end_process) void Promise.prototype.then.call(this.promise, undefined, () => undefined);
    this.#reject(error);
  }
}
