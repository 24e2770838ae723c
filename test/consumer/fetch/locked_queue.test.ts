/** A `LockedQueue` runs the loop that fetches a queue's items only while it holds the queue's lock. */
import test from 'ava';
import { lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import { consumer_events } from '../../../src/ts/consumer/events.js';
import {
  LockedQueue,
  type LockedQueueOptions,
  type Loop,
  lockKey,
} from '../../../src/ts/consumer/fetch/locked_queue.js';
import { LockError } from '../../../src/ts/lock_client/lock_error.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { gate } from '../../support/consumers.js';

const QUEUE = { consumer_group_id: 2, store_id: 1, queue_id: 7 };

/** Creates a fake lock and a fake loop that record their calls in `calls`. Aborting `lost` loses the lock. */
function fakes() {
  const calls: string[] = [];
  const lost = new AbortController();
  const note = (what: string) => async (): Promise<void> => void calls.push(what);
  const lock = { token: 42n, lost: lost.signal, release: note('release') };
  const loop = {
    progress: {
      ...QUEUE,
      acknowledged: 5,
      fetched: 6,
      in_flight: 1,
      waits_for_lock: false,
      standby: false,
      error: null,
      blocked_by: null,
    },
  };
  const ended = gate();
  const steps = {
    start: () => void calls.push('start'),
    stop: note('stop'),
    abandon: note('abandon'),
    idle: () => ended.opened,
  };
  return { calls, lost, lock, ended, loop: { ...loop, ...steps } };
}

type Acquire = LockedQueueOptions['locks']['acquire'];

function lockedQueue(acquire: Acquire, loop: Loop, calls: string[]): LockedQueue {
  return new LockedQueue({
    queue: QUEUE,
    topic_id: 1000,
    locks: { acquire },
    lease_ms: () => 2_000,
    makeLoop: (token) => {
      calls.push(`loop with token ${token}`);
      return loop;
    },
    logger: lineLogger((level, line) => void calls.push(`${level}: ${line}`)),
  });
}

test('serves a queue with the fencing token of its lock, and releases the lock after the loop has stopped', async (t) => {
  const { calls, lock, loop } = fakes();
  const queue = lockedQueue(
    async (key) => {
      t.is(key, '1000-2-1-7');
      t.is(key, lockKey(1000, QUEUE));
      return lock;
    },
    loop,
    calls,
  );
  t.true(queue.progress.waits_for_lock);
  queue.start();
  await new Promise((resolve) => setImmediate(resolve));
  t.is(queue.progress.acknowledged, 5);
  await queue.stop(10);
  t.deepEqual(calls, ['loop with token 42', 'start', 'stop', 'release']);
});

test('abandons the loop when the lock is lost, and acquires it again once the handlers have ended', async (t) => {
  const { calls, lost, lock, ended, loop } = fakes();
  const events: string[] = [];
  t.teardown(consumer_events.lock.subscribe(({ queue_id, token }) => events.push(`${queue_id} by ${token}`)));
  t.teardown(consumer_events.lock_lost.subscribe(({ queue_id }) => events.push(`${queue_id} lost`)));
  let acquired = 0;
  const again = new Promise<void>((resolve) => {
    const queue = lockedQueue(
      async () => {
        acquired += 1;
        if (acquired === 1) return lock;
        resolve();
        return new Promise(() => undefined);
      },
      loop,
      calls,
    );
    queue.start();
  });
  await new Promise((resolve) => setImmediate(resolve));
  lost.abort();
  await new Promise((resolve) => setImmediate(resolve));
  t.is(acquired, 1, 'a handler still runs');
  ended.open();
  await again;
  t.deepEqual(calls.slice(1, 2), ['start']);
  t.regex(calls[2] ?? '', /^warn: queue lock lost.* queue=2\/1\/7$/);
  t.deepEqual(calls.slice(3), ['abandon', 'release']);
  t.true(events.includes('7 by 42') && events.includes('7 lost'));
});

test('aborts the handlers if the lock is lost during a stop', async (t) => {
  const { calls, lost, lock, loop } = fakes();
  const stopping = gate();
  const slow = { ...loop, stop: () => stopping.opened };
  const queue = lockedQueue(async () => lock, slow, calls);
  queue.start();
  await new Promise((resolve) => setImmediate(resolve));
  const stopped = queue.stop(10_000);
  await new Promise((resolve) => setImmediate(resolve));
  lost.abort();
  await new Promise((resolve) => setImmediate(resolve));
  t.is(calls.at(-1), 'abandon');
  stopping.open();
  await stopped;
  t.is(calls.at(-1), 'release');
});

test('reports a lock server failure, and stops without waiting for the next attempt', async (t) => {
  const { calls, loop } = fakes();
  const events: unknown[] = [];
  t.teardown(consumer_events.lock_fail.subscribe((failure) => events.push(failure)));
  const queue = lockedQueue(() => Promise.reject(new LockError(RetCode.NO_MASTER, 'no master')), loop, calls);
  queue.start();
  await new Promise((resolve) => setImmediate(resolve));
  await queue.stop(0);
  t.deepEqual(calls, ['warn: cannot acquire queue lock queue=2/1/7 error="no master"']);
  t.deepEqual(events, [{ ...QUEUE, ret: RetCode.NO_MASTER }]);
});
