/**
 * This folder holds workflows: handlers that record their progress in their message's journal. This file has the calls
 * of `message.step`, and `execution.ts` decides when they run.
 */
import { createHash } from 'node:crypto';
import { describeValue } from '../../common/describe.js';
import { asNumber } from '../../common/option_values.js';
import { errorMessage } from '../../errors.js';
import { argumentError, NonRetryableError } from '../errors.js';
import { checkRange, DELAY_MS_MAX } from '../limits.js';
import { OptionReader } from '../options.js';
import type { Queue } from '../queue.js';
import { type ChildMessage, type JoinResult, spawnChildren, toJoinResult } from './children.js';
import type { Execution } from './execution.js';
import { decodeValue, encodeValue } from './values.js';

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

/** The argument of the function of `Step.run`. */
export interface StepContext {
  /** The same in every attempt of this step, message and group. Pass it to a service that must act only once. */
  readonly idempotencyKey: string;
}

/** Options of `Step.waitFor` and `Step.join`. */
export interface WaitOptions {
  /**
   * How long to wait, up to 366 days from the first time that the handler reaches the wait. 0 or less does not wait.
   * @default no limit
   */
  readonly timeoutMs?: number | undefined;
}

/** Options of `Step.spawn`. */
export interface SpawnOptions {
  /**
   * The group of the children's queue whose outcomes count, and which an abort of the parent reaches.
   * @default 'default'
   */
  readonly group?: string | undefined;
}

/**
 * The durable steps of a message. Each has a name of 1 to 256 bytes, which one run of a handler may use only once.
 *
 * `sleep`, `waitFor` and `join` may suspend the message. In a worker, their promise then never settles, and the handler
 * later runs again from its start. For a message from `receive`, the promise rejects with the code `suspended`.
 */
export interface Step {
  /**
   * Calls `action` and records its value, of up to 64 KiB as JSON. Later runs get that value without the call. An error
   * is not recorded. The action runs again if its worker dies before the value is recorded.
   */
  run<Value>(name: string, action: (context: StepContext) => Value): Promise<AsJson<Awaited<Value>>>;
  /** Waits for up to 366 days. A negative duration counts as 0. `Queue.reschedule` moves the end. */
  sleep(name: string, durationMs: number): Promise<void>;
  /** Resolves to the value of the `Queue.signal` with this name, which may come first, or to undefined after a timeout. */
  waitFor<Value = unknown>(name: string, options?: WaitOptions): Promise<Value | undefined>;
  /**
   * Stores each message once, as a child in a queue of the same client, and resolves to their number. They must come in
   * the same order in every attempt, because a later attempt continues after the stored ones.
   */
  spawn<Input, Body>(
    name: string,
    queue: Queue<Input, Body>,
    messages: Iterable<ChildMessage<NoInfer<Input>>> | AsyncIterable<ChildMessage<NoInfer<Input>>>,
    options?: SpawnOptions,
  ): Promise<number>;
  /** Waits until all children so far have an outcome. A failed child does not make it reject. */
  join<Result = unknown>(name: string, options?: WaitOptions): Promise<JoinResult<Result>>;
}

const SPAWN_OPTIONS = new OptionReader<SpawnOptions>('spawn', { group: 'value' }, 'refuse');
const WAIT_OPTIONS = new OptionReader<WaitOptions>('wait', { timeoutMs: 'number' }, 'refuse');

/** Returns the `step` of one delivery. */
export function newStep(execution: Execution): Step {
  return {
    run: (name, action) => execution.start(name, 'run', () => runAction(execution, name, action), decodeValue<never>),
    sleep: (name, durationMs) =>
      execution.start(name, 'sleep', () => sleep(execution, name, durationMs), decodeValue<undefined>),
    waitFor: (name, options = {}) =>
      execution.start(name, 'signal', () => execution.wait(name, 'signal', timeoutOf(options)), decodeValue<never>),
    spawn(name, queue, messages, options = {}) {
      const spawn = () => spawnChildren(execution, name, queue, messages, SPAWN_OPTIONS.read(options).group);
      return execution.start(name, 'spawn', spawn, Number);
    },
    join(name, options = {}) {
      const wait = () => execution.wait(name, 'children', timeoutOf(options));
      return execution.start(name, 'join', wait, (text) => toJoinResult(execution.source, text));
    },
  };
}

async function runAction(execution: Execution, name: string, action: unknown): Promise<string | undefined> {
  if (typeof action !== 'function') throw argumentError(`step.run needs a function, not ${describeValue(action)}`);
  const { id, group } = execution.source;
  const idempotencyKey = createHash('sha256').update(`${id}\n${group}\n${name}`).digest('hex').slice(0, 32);
  const returned: unknown = await action({ idempotencyKey });
  let value: string | undefined;
  try {
    value = encodeValue(`step "${name}"`, returned);
  } catch (error) {
    // Each retry would repeat the action's effect, and then fail in the same way.
    throw new NonRetryableError(errorMessage(error));
  }
  return (await execution.request('steps', { name, value })).value;
}

function sleep(execution: Execution, name: string, duration_ms: number): Promise<string | undefined> {
  return execution.wait(name, 'time', toDuration('durationMs', asNumber(duration_ms ?? Number.NaN) as number));
}

function timeoutOf(options: WaitOptions): number | undefined {
  return toDuration('timeoutMs', WAIT_OPTIONS.read(options).timeoutMs);
}

/** A handler that waits until a date computes a negative duration when it wakes. */
function toDuration(name: string, given_ms: number | undefined): number | undefined {
  const duration_ms = typeof given_ms === 'number' ? Math.max(0, Math.ceil(given_ms)) : given_ms;
  checkRange(name, duration_ms, 0, DELAY_MS_MAX);
  return duration_ms;
}
