import test from 'ava';
import { consumer_events } from '../../../src/ts/consumer/events.js';
import { LockedQueue, type LockedQueueParts, type Loop, lockKey } from '../../../src/ts/consumer/fetch/locked_queue.js';
import { LockError } from '../../../src/ts/lock_client/lock_error.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';

const QUEUE = { consumer_group_id: 2, store_id: 1, queue_id: 7 };

/** A lock and a loop that write down what happens to them; the lock can be lost. */
function scene() {
  const done: string[] = [];
  const lost = new AbortController();
  const note = (what: string) => async (): Promise<void> => void done.push(what);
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
  const ended = withResolvers();
  const steps = {
    start: () => void done.push('start'),
    stop: note('stop'),
    abandon: note('abandon'),
    idle: () => ended.promise,
  };
  return { done, lost, lock, ended, loop: { ...loop, ...steps } };
}

type Acquire = LockedQueueParts['locks']['acquire'];

function locked(acquire: Acquire, loop: Loop, done: string[]): LockedQueue {
  return new LockedQueue({
    queue: QUEUE,
    topic_id: 1000,
    locks: { acquire },
    lease_ms: () => 2_000,
    makeLoop: (token) => {
      done.push(`loop with token ${token}`);
      return loop;
    },
    log: (level, line) => void done.push(`${level}: ${line}`),
  });
}

test('a queue is served under its lock, whose token goes along, and the lock is released after the last acknowledgement', async (t) => {
  const { done, lock, loop } = scene();
  const queue = locked(
    async (key) => {
      t.is(key, '1000-2-1-7');
      t.is(key, lockKey(1000, QUEUE));
      return lock;
    },
    loop,
    done,
  );
  t.true(queue.progress.waits_for_lock);
  queue.start();
  await new Promise((resolve) => setImmediate(resolve));
  t.is(queue.progress.acknowledged, 5);
  await queue.stop(10);
  t.deepEqual(done, ['loop with token 42', 'start', 'stop', 'release']);
});

test('a lost lock ends the loop without an acknowledgement, and is waited for anew', async (t) => {
  const { done, lost, lock, ended, loop } = scene();
  const told: string[] = [];
  t.teardown(consumer_events.lock.subscribe(({ queue_id, token }) => told.push(`${queue_id} by ${token}`)));
  t.teardown(consumer_events.lock_lost.subscribe(({ queue_id }) => told.push(`${queue_id} lost`)));
  let acquired = 0;
  const again = new Promise<void>((resolve) => {
    const queue = locked(
      async () => {
        acquired += 1;
        if (acquired === 1) return lock;
        resolve();
        return new Promise(() => undefined);
      },
      loop,
      done,
    );
    queue.start();
  });
  await new Promise((resolve) => setImmediate(resolve));
  lost.abort();
  await new Promise((resolve) => setImmediate(resolve));
  t.is(acquired, 1, 'a handler still runs');
  ended.resolve();
  await again;
  t.deepEqual(done.slice(1, 2), ['start']);
  t.regex(done[2] ?? '', /warn: queue 2\/1\/7 is given up: its lock is lost/);
  t.deepEqual(done.slice(3), ['abandon', 'release']);
  t.true(told.includes('7 by 42') && told.includes('7 lost'));
});

test('a lock that is lost while the queue is given up ends its handlers, too', async (t) => {
  const { done, lost, lock, loop } = scene();
  const stopping = withResolvers();
  const slow = { ...loop, stop: () => stopping.promise };
  const queue = locked(async () => lock, slow, done);
  queue.start();
  await new Promise((resolve) => setImmediate(resolve));
  const stopped = queue.stop(10_000);
  await new Promise((resolve) => setImmediate(resolve));
  lost.abort();
  await new Promise((resolve) => setImmediate(resolve));
  t.is(done.at(-1), 'abandon');
  stopping.resolve();
  await stopped;
  t.is(done.at(-1), 'release');
});

test('lock servers that fail are asked again; a stop does not wait for them', async (t) => {
  const { done, loop } = scene();
  const told: unknown[] = [];
  t.teardown(consumer_events.lock_fail.subscribe((failure) => told.push(failure)));
  const queue = locked(() => Promise.reject(new LockError(RetCode.NO_MASTER, 'nobody leads')), loop, done);
  queue.start();
  await new Promise((resolve) => setImmediate(resolve));
  await queue.stop(0);
  t.deepEqual(done, ['warn: queue 2/1/7 is not served: no lock: nobody leads']);
  t.deepEqual(told, [{ ...QUEUE, ret: RetCode.NO_MASTER }]);
});

/** A promise that a test resolves. */
function withResolvers(): { readonly promise: Promise<void>; readonly resolve: () => void } {
  let resolve: () => void = () => undefined;
  const promise = new Promise<void>((done) => {
    resolve = done;
  });
  return { promise, resolve: () => resolve() };
}
