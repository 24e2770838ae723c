import { setTimeout as delay, setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import { HeldLock } from '../../src/ts/lock_client/held_lock.js';
import type { LockCalls } from '../../src/ts/lock_client/lock_calls.js';
import { LockClient, type StoredValue } from '../../src/ts/lock_client/lock_client.js';
import { LockError } from '../../src/ts/lock_client/lock_error.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { LockCluster } from '../lock/lock_fixture.js';
import { like } from '../support/like.js';
import { openClient, singleReplica, startWithReplyDropper } from './lock_client_setup.js';

const LONG_MS = 60_000;

function whenAborted(signal: AbortSignal): Promise<unknown> {
  return new Promise((resolve) => {
    const done = (): void => resolve(signal.reason);
    if (signal.aborted) done();
    else signal.addEventListener('abort', done);
  });
}

test('grants a lock to one holder until it is released', async (t) => {
  const cluster = await singleReplica(t);
  const [one, two] = [await openClient(t, cluster), await openClient(t, cluster)];
  const lock = await one.acquire('k', { lease_ms: LONG_MS });
  t.true(lock.held);
  t.is(await two.tryAcquire('k', { lease_ms: LONG_MS }), null);
  t.is(await one.tryAcquire('k', { lease_ms: LONG_MS }), null, 'the holding client cannot acquire the lock twice');
  await t.throwsAsync(two.acquire('k', { lease_ms: LONG_MS, wait_ms: 30 }), {
    instanceOf: LockError,
    code: 'RPC_RESULT',
  });
  const waiting = two.acquire('k', { lease_ms: LONG_MS });
  await lock.release();
  await lock.release();
  t.false(lock.held);
  t.false(lock.lost.aborted);
  const next = await waiting;
  t.true(next.token > lock.token);
});

test('aborts a waiting acquisition', async (t) => {
  const cluster = await singleReplica(t);
  const locks = await openClient(t, cluster);
  await locks.acquire('k', { lease_ms: LONG_MS });
  const stop = new AbortController();
  const waiting = locks.acquire('k', { lease_ms: LONG_MS, signal: stop.signal });
  stop.abort(new Error('enough'));
  const error = await t.throwsAsync(waiting, { instanceOf: LockError, code: 'ABORTED' });
  like(t, error?.cause, { message: 'enough' });
});

test('a lock that was taken away is lost', async (t) => {
  const cluster = await singleReplica(t);
  const locks = await openClient(t, cluster);
  const lock = await locks.acquire('k', { lease_ms: 6_000 });
  t.true(await locks.delete('k'));
  like(t, await whenAborted(lock.lost), { ret: RetCode.ACQUIRE_LOCK_FAIL });
  t.false(lock.held);
  await t.notThrowsAsync(lock.release());
});

test('reports a lock as lost if its server stops', async (t) => {
  const cluster = await singleReplica(t);
  const locks = await openClient(t, cluster);
  // Long enough that a busy machine cannot use up the lease before the server is stopped.
  const lease_ms = 5_000;
  const began_ms = performance.now();
  const lock = await locks.acquire('k', { lease_ms });
  await cluster.haltAll();
  await whenAborted(lock.lost);
  t.false(lock.held);
  t.true(performance.now() >= began_ms + lease_ms / 2, 'the lock is not given up before a renewal was tried');
});

test('reports a lock as lost before its lease expires if renewal fails', async (t) => {
  const acquireLock = () => Promise.reject(new LockError(RetCode.NO_MASTER, 'there is no master'));
  const calls = { acquireLock } as unknown as LockCalls;
  const options = { calls, key: 'k', owner: 'test', lease_ms: 2_000, version: 1n, timeout_ms: 0, onEnd: () => {} };
  const lock = new HeldLock({ started_ms: performance.now(), ...options });
  // Timers fire in the order of their deadlines, however late a busy machine runs them.
  await delay(options.lease_ms * 0.95);
  t.true(lock.lost.aborted);
  t.false(lock.held);
});

test('keeps mutual exclusion and increasing tokens across a failover', async (t) => {
  const cluster = await LockCluster.start(t, { replicas: 3 });
  const clients = await Promise.all([1, 2, 3, 4].map(() => openClient(t, cluster)));
  let holder: number | null = null;
  const tokens: bigint[] = [];
  const work = async (locks: LockClient, self: number): Promise<void> => {
    for (let round = 0; round < 5; round += 1) {
      const lock = await locks.acquire('k', { lease_ms: 60_000 });
      t.is(holder, null);
      holder = self;
      tokens.push(lock.token);
      await nextTurn();
      holder = null;
      await lock.release();
    }
  };
  const working = Promise.all(clients.map(work));
  await cluster.until('the lock was acquired five times', () => tokens.length >= 5);
  await cluster.halt(await cluster.master());
  await working;
  t.is(tokens.length, 20);
  t.deepEqual(
    tokens,
    tokens.toSorted((a, b) => Number(a - b)),
  );
});

test('sets, swaps, deletes and expires values', async (t) => {
  const cluster = await singleReplica(t);
  const locks = await openClient(t, cluster);
  t.is(await locks.get('k'), null);
  t.is(await locks.set('k', 'one'), 1n);
  const { value, ...rest } = (await locks.get('k')) ?? { value: new Uint8Array(0) };
  t.deepEqual(rest, { version: 1n, lease_ms: Number.POSITIVE_INFINITY });
  t.is(Buffer.from(value).toString(), 'one');
  t.is(await locks.compareAndSwap('k', 0n, 'two'), null);
  t.is(await locks.compareAndSwap('k', 1n, Buffer.from([0, 255])), 2n);
  t.deepEqual([...((await locks.get('k'))?.value ?? [])], [0, 255]);
  t.false(await locks.delete('k', { expected: 1n }));
  t.true(await locks.delete('k', { expected: 2n }));
  t.is(await locks.compareAndSwap('k', 2n, 'two'), null, 'a deleted key does not match its old version');
  t.is(await locks.compareAndSwap('k', 0n, 'two', { lease_ms: 50 }), 4n);
  await cluster.until('the value has expired', async () => (await locks.get('k')) === null);
  const lock = await locks.acquire('k', { lease_ms: LONG_MS });
  await t.throwsAsync(locks.set('k', 'x'), { instanceOf: LockError, message: /10302 \(ACQUIRE_LOCK_FAIL\)/ });
  await lock.release();
});

test('watch yields each change of a key', async (t) => {
  const cluster = await singleReplica(t);
  const locks = await openClient(t, cluster);
  const stop = new AbortController();
  const seen: (string | null)[] = [];
  const text = (found: StoredValue | null): string | null =>
    found === null ? null : Buffer.from(found.value).toString();
  for await (const found of locks.watch('k', { interval_ms: 1, signal: stop.signal })) {
    seen.push(text(found));
    if (seen.length === 1) await locks.set('k', 'a');
    if (seen.length === 2) await locks.set('k', 'a');
    if (seen.length === 3) await locks.delete('k');
    if (seen.length === 4) stop.abort();
  }
  t.deepEqual(seen, [null, 'a', 'a', null]);
});

test('recovers an acquisition whose reply was lost', async (t) => {
  const { masters, locks } = await startWithReplyDropper(t);
  masters.next.push('AcquireLock', 'AcquireLock');
  const lock = await locks.acquire('k', { lease_ms: LONG_MS });
  t.is(lock.token, 3n);
  t.is(masters.lost.length, 2);
  await lock.release();
  t.is(await locks.get('k'), null);
});

test('releases a lock that is granted after the caller aborted', async (t) => {
  const { masters, calls, locks } = await startWithReplyDropper(t);
  const stop = new AbortController();
  masters.onAnswer = () => stop.abort();
  const acquiring = locks.acquire('k', { lease_ms: LONG_MS, signal: stop.signal });
  await t.throwsAsync(acquiring, { instanceOf: LockError, code: 'ABORTED' });
  masters.onAnswer = () => undefined;
  await locks.close();
  t.is(await calls.getString('k', { timeout_ms: LONG_MS }), null);
});

test('gives up after wait_ms without a reply, and releases a late grant', async (t) => {
  const { masters, calls, locks } = await startWithReplyDropper(t);
  const answer = new AbortController();
  masters.reply_gate = whenAborted(answer.signal);
  const acquiring = locks.acquire('k', { lease_ms: LONG_MS, wait_ms: 10 });
  await t.throwsAsync(acquiring, { instanceOf: LockError, message: /"k" was not acquired within 10 ms/ });
  answer.abort();
  await locks.close();
  t.deepEqual(masters.answered, ['AcquireLock', 'AcquireLock'], 'one call acquired the lock and one released it');
  t.is(await calls.getString('k', { timeout_ms: LONG_MS }), null);
});

// Serial, because starting the servers of other tests in this thread could use up the whole lease.
test.serial('acquires the lock of a dead holder soon after its lease expires, and not before', async (t) => {
  const { masters, calls, locks } = await startWithReplyDropper(t);
  const lease_ms = 1_500;
  const dead = { lock_key: 'k', client_id: 'dead', version: 0n, lease_time_ms: BigInt(lease_ms) };
  const began_ms = performance.now();
  const { version } = await calls.acquireLock(dead, { timeout_ms: LONG_MS });
  const ends_ms = performance.now() + lease_ms;
  const lock = await locks.acquire('k', { lease_ms: LONG_MS });
  t.true(performance.now() >= began_ms + lease_ms, 'the lock is not acquired before the old lease expires');
  t.true(lock.token > version);
  const tries = masters.called_ms.slice(1);
  t.true(tries.length > 2);
  // Every attempt but the last was refused.
  t.true((tries.at(-2) ?? 0) <= ends_ms + lease_ms / 3, 'no attempt was refused long after the lease expired');
  await lock.release();
});

test('rejects an invalid lease, key, lock id or topic', async (t) => {
  const cluster = await singleReplica(t);
  const locks = await openClient(t, cluster);
  for (const lease_ms of [0, 49, Number.NaN, Number.POSITIVE_INFINITY]) {
    await t.throwsAsync(locks.acquire('k', { lease_ms }), { instanceOf: LockError, message: /lease_ms must be/ });
  }
  await t.throwsAsync(locks.get(''), { instanceOf: LockError, message: /-10203 \(KEY\)/ });
  const { global_config_path } = cluster;
  await t.throwsAsync(LockClient.open({ global_config_path, lock_id: 7 }), {
    code: 'CONFIG',
    message: /has no lock 7/,
  });
  await t.throwsAsync(LockClient.open({ global_config_path, topic: 'tset' }), {
    code: 'CONFIG',
    message: /did you mean/,
  });
});
