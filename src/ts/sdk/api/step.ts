/**
 * This folder holds workflows: handlers that record their progress in their message's journal. This file has the public
 * types of `message.step`, `step_calls.ts` implements its methods, and `scheduler.ts` decides when they run.
 * docs/internals/workflows.md has the states and events.
 */

import type { RunOptions, StepContext, UndoOptions } from '../workflows/run_options.js';
import type { ChildMessage, JoinResult } from './children.js';
import type { SendTarget } from './kind.js';

/** The type of a value after a round trip through JSON, in which a Date becomes a string. */
export type AsJson<Value> = unknown extends Value
  ? Value
  : Value extends { toJSON(): infer Json }
    ? Json
    : Value extends PlainJson
      ? Value
      : { [Name in keyof Value]: AsJson<Value[Name]> };

/** Mapping these types would break a branded string, and never end for a recursive type. */
type PlainJson =
  | string
  | number
  | boolean
  | null
  | undefined
  | readonly PlainJson[]
  | { readonly [name: string]: PlainJson };

/** Options of `Step.waitFor` and `Step.waitForAny`. */
export interface WaitOptions {
  /**
   * How long to wait, up to 366 days from the first time that the handler reaches the wait. 0 or less does not wait.
   * `Infinity` means no limit.
   * @default no limit
   */
  readonly timeoutMs?: number | undefined;
}

/** Options of `Step.join` and `Step.joinSettled`. */
export interface JoinOptions extends WaitOptions {
  /**
   * The name of the spawn whose children count.
   * @default all children so far
   */
  readonly spawn?: string | undefined;
}

/** Options of `Step.spawn`. */
export interface SpawnOptions {
  /**
   * The group of the children's queue whose outcomes count, and which an abort of the parent reaches.
   * @default 'default'
   */
  readonly group?: string | undefined;
  /**
   * With `'wait'`, a child that is a dead letter counts as unfinished until it is redriven and ends, or is dropped.
   * @default 'fail'. An `invoke` in a workflow with undos waits, unless its child was refused.
   */
  readonly onDeadChild?: 'fail' | 'wait' | undefined;
}

/** Options of `Step.invoke`: those of the child's message, its group, the limit of the wait for it, and its undo. */
export interface InvokeOptions<Result = unknown>
  extends Omit<ChildMessage, 'body'>,
    SpawnOptions,
    WaitOptions,
    UndoOptions<Result> {}

/** The signal that has ended a `Step.waitForAny`. */
export interface ReceivedSignal<Value = unknown> {
  readonly name: string;
  readonly value: Value;
}

/**
 * The durable steps of a message. Each has a name of 1 to 256 bytes, which one run of a handler may use only once.
 *
 * A wait, a step's backoff and a graceful stop may end the run. In a worker, the promise then never settles, and the
 * handler later runs again from its start. For a message from `receive`, the promise rejects with the code `suspended`.
 */
export interface Step {
  /**
   * Calls `action` and records its value, of up to 1 MiB as JSON. Later runs get that value without the call. A crash,
   * a lost lease or a timeout before the record repeats the action. A final failure is recorded if the handler continues.
   */
  run<Value>(
    name: string,
    action: (context: StepContext) => Value,
    options?: RunOptions<NoInfer<AsJson<Awaited<Value>>>>,
  ): Promise<AsJson<Awaited<Value>>>;
  /** Waits for up to 366 days. A negative duration counts as 0. `Queue.reschedule` moves the end. */
  sleep(name: string, durationMs: number): Promise<void>;
  /** Waits until a time, given as a date or in milliseconds since 1970. */
  sleepUntil(name: string, date: Date | number): Promise<void>;
  /** Resolves to the value of the `Queue.signal` with this name, which may come first, or to undefined after a timeout. */
  waitFor<Value = unknown>(name: string, options?: WaitOptions): Promise<Value | undefined>;
  /**
   * Resolves to the oldest unread signal with one of up to 100 names, or to undefined after a timeout. A signal that
   * comes too late stays for the next wait.
   */
  waitForAny<Value = unknown>(
    name: string,
    signalNames: readonly string[],
    options?: WaitOptions,
  ): Promise<ReceivedSignal<Value> | undefined>;
  /**
   * Stores each message once, as a child in a queue or kind of the same client, and resolves to their number. They must come in
   * the same order in every attempt, because a later attempt continues after the stored ones.
   */
  spawn<Input, Body>(
    name: string,
    queue: SendTarget<Input, Body>,
    messages: Iterable<ChildMessage<NoInfer<Input>>> | AsyncIterable<ChildMessage<NoInfer<Input>>>,
    options?: SpawnOptions,
  ): Promise<number>;
  /**
   * Waits until all children so far, or those of one spawn, have an outcome. Unless all are acknowledged in time, it rejects
   * with a `StepFailedError` whose `code` is `children_failed` or `timed_out`.
   */
  join<Result = unknown>(name: string, options?: JoinOptions): Promise<JoinResult<Result>>;
  /** Like `join`, but also resolves if children have failed or the time is up. The result has the counts. */
  joinSettled<Result = unknown>(name: string, options?: JoinOptions): Promise<JoinResult<Result>>;
  /**
   * Spawns one child, waits for it and resolves to its result. Otherwise it rejects with a `StepFailedError` whose `code`
   * is the child's outcome, `timed_out`, `result_omitted`, or the reason for which the server has refused the child, such
   * as `queue_not_found`.
   */
  invoke<Input, Body, Result>(
    name: string,
    queue: SendTarget<Input, Body, Result>,
    body: NoInfer<Input>,
    options?: InvokeOptions<NoInfer<Result>>,
  ): Promise<Result>;
  /**
   * Ends this run as a return would, and then starts the handler again with an empty journal. The message keeps its id
   * and its unread signals, and those of `sendOnAck` are sent.
   */
  continueAsNew(value?: unknown): Promise<never>;
  /**
   * The worker's `version` under which this workflow, or its latest `continueAsNew`, began. It is 0 if that worker had
   * none. Branch on it where a deployment renames, inserts or removes a step.
   */
  readonly version: number;
  /** The value of the latest `continueAsNew`, of up to 1 MiB as JSON. It is undefined before the first. */
  readonly carried: ReturnType<typeof JSON.parse>;
}
