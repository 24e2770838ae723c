import test from 'ava';
import type { HeldLock } from '../../../src/ts/lock_client/held_lock.js';
import { openClient, singleReplica, startWithReplyDropper } from '../lock_client_setup.js';

test.serial('a lock is renewed for as long as it is held', async (t) => {
  const cluster = await singleReplica(t);
  const locks = await openClient(t, cluster);
  const lock = await locks.acquire('k', { lease_ms: 6_000 });
  await cluster.until(
    'the lock was renewed four times',
    async () => ((await locks.get('k'))?.version ?? 0n) >= lock.token + 4n,
  );
  t.true(lock.held);
  t.is(await locks.tryAcquire('k', { lease_ms: 5_000 }), null);
});

test.serial('survives lost replies to a renewal and a release', async (t) => {
  const { cluster, masters, locks } = await startWithReplyDropper(t);
  const lock: HeldLock = await locks.acquire('k', { lease_ms: 12_000 });
  // Drop only one reply: a second would leave too little of the lease on a busy machine.
  masters.next.push('AcquireLock');
  await cluster.until('the reply to one renewal was lost, and a later renewal arrived', async () => {
    return masters.next.length === 0 && ((await locks.get('k'))?.version ?? 0n) >= lock.token + 2n;
  });
  t.true(lock.held);
  masters.next.push('AcquireLock');
  await lock.release();
  t.is(await locks.get('k'), null);
  t.false(lock.lost.aborted);
});
