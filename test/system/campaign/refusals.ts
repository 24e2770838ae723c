/** Repeats the calls that full disks or overload refuse, as the manual tells an application to do. */
import { randomUUID } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import { PhxQueueError, type Queue } from '../../../src/ts/client.js';
import { stretched } from './slowdown.js';

const PAUSE_MS = 200;

function isRefusal(error: unknown): error is PhxQueueError {
  return error instanceof PhxQueueError && ['store_full', 'overloaded'].includes(error.code);
}

/** Returns what a failed send tells its sender. Throws an error that no fault explains. */
export function outcomeOfFailure(error: unknown): 'refused' | 'unknown' {
  // The SDK does not retry a send to a store that is down while the queue's other partitions work.
  if (!(error instanceof PhxQueueError && (error.code === 'unavailable' || isRefusal(error)))) throw error;
  return error.outcomeUnknown ? 'unknown' : 'refused';
}

/** Whether a call was refused after an earlier attempt, whose reply was lost, may have taken effect. */
export function isUncertainRefusal(error: unknown): boolean {
  return isRefusal(error) && error.outcomeUnknown;
}

/** Repeats a call that was refused. After an uncertain refusal, it repeats only an idempotent call. */
export async function whenThereIsSpace<Result>(
  call: () => Promise<Result>,
  { timeout_ms, is_idempotent }: { timeout_ms: number; is_idempotent: boolean },
): Promise<Result> {
  const deadline_ms = performance.now() + timeout_ms;
  for (;;) {
    try {
      return await call();
    } catch (error) {
      const is_refused = isRefusal(error);
      if (!is_refused || (isUncertainRefusal(error) && !is_idempotent) || performance.now() > deadline_ms) throw error;
    }
    await delay(stretched(PAUSE_MS));
  }
}

/**
 * Wraps a queue so that its writes wait for disk space. Each message and signal gets an id that makes its repetition safe.
 * A send that replaces another has no such id, so it can fail with an uncertain refusal.
 */
export function waitingForSpace(queue: Queue<string>, timeout_ms: number): Queue<string> {
  const repeat = <Result>(call: () => Promise<Result>, is_idempotent = true) =>
    whenThereIsSpace(call, { timeout_ms, is_idempotent });
  const writes: Pick<Queue<string>, 'send' | 'sendBatch' | 'signal' | 'reschedule' | 'abort'> = {
    send(body, options) {
      const identified = { dedupId: randomUUID(), ...options };
      return repeat(() => queue.send(body, identified), identified.dedupMode !== 'replace');
    },
    sendBatch(messages, options) {
      const identified = [...messages].map((message) => ({ dedupId: randomUUID(), ...message }));
      return repeat(() => queue.sendBatch(identified, options));
    },
    signal(id, name, value, options) {
      const identified = { id: randomUUID(), ...options };
      return repeat(() => queue.signal(id, name, value, identified));
    },
    reschedule: (...args) => repeat(() => queue.reschedule(...args)),
    abort: (...args) => repeat(() => queue.abort(...args)),
  };
  return new Proxy(queue, {
    get(target, name) {
      const value: unknown = Reflect.get(Object.hasOwn(writes, name) ? writes : target, name);
      return typeof value === 'function' ? value.bind(target) : value;
    },
  });
}
