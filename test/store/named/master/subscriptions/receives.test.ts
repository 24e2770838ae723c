/** A request that waits for one delivery. */
import test from 'ava';
import { sleep } from '../../../../../src/ts/common/time/environment.js';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import type { Init, LeaseRequest } from '../../../../../src/ts/protocol/messages.js';
import { SingleCaller } from '../../../../../src/ts/rpc/server/direct_caller.js';
import { CANCELLATIONS_MAX, Repetitions } from '../../../../../src/ts/store/delivery/subscriptions/repetitions.js';
import { Readiness } from '../../../../../src/ts/store_client/queues/receiving/readiness.js';
import { like } from '../../../../support/like.js';
import { message } from '../../fixture.js';
import { startMaster } from '../fixture.js';
import { CountingCaller, type Master, trackTimers } from './fixture.js';

const WAIT_MS = 20_000;

function receive({ store, target }: Master, fields: Init<LeaseRequest> = {}, caller = new SingleCaller()) {
  const request = complete('LeaseRequest', { stable_keys: true, max: 1, wait_ms: WAIT_MS, ...fields });
  return store.queues.subscriptions.receive(target, request, caller, WAIT_MS);
}

test('a request for no messages returns the leases of its earlier attempt without waiting', async (t) => {
  const master = await startMaster(t);
  await master.send('a');
  await master.run(receive(master, { request_id: 'r' }));
  like(t, (await master.run(receive(master, { max: 0, request_id: 'r' }))).messages, [{ id: 1 }]);
});

for (const partitions of [1, 3]) {
  test(`a cancelled receive that still waits takes no later message of ${partitions} partitions`, async (t) => {
    const { client, run, send, clock } = await startMaster(t, { partitions });
    const waiting = client.receive('jobs', { request_id: 'r', repeated: false, wait_ms: WAIT_MS });
    await run(sleep(clock, 1_000));
    t.deepEqual(await run(client.receive('jobs', { request_id: 'r', cancel: true })), []);
    await send('a');
    t.deepEqual(await run(waiting), []);
    like(t, await run(client.receive('jobs', { request_id: 'r', wait_ms: WAIT_MS })), [{ attempt: 1 }]);
  });
}

test('a cancel ends the wait at the master at once', async (t) => {
  const master = await startMaster(t);
  const receiving = receive(master, { request_id: 'r' });
  await master.run(receive(master, { max: 0, request_id: 'r', cancels: true }));
  t.is(master.store.queues.lines.count, 0);
  await master.run(receiving);
});

for (const wait_ms of [0, WAIT_MS]) {
  test(`a request with a wait of ${wait_ms} ms that is cancelled during its lease costs no attempt`, async (t) => {
    const master = await startMaster(t);
    await master.send('a');
    const receiving = t.throwsAsync(receive(master, { request_id: 'r', wait_ms, waited_ms: 1 }));
    await master.run(receive(master, { max: 0, request_id: 'r', cancels: true }));
    like(t, await master.run(receiving), { reason: 'lease_lost' });
    like(t, await master.receive(), [{ attempt: 1 }]);
  });

  for (const partitions of [1, 3]) {
    test(`a receive with a wait of ${wait_ms} ms that its cancel overtakes takes nothing from ${partitions} partitions`, async (t) => {
      const { client, run, send, clock } = await startMaster(t, { partitions });
      const first = { request_id: 'r', repeated: false, is_first: true, wait_ms };
      await send('a');
      await run(client.receive('jobs', { request_id: 'r', cancel: true }));
      await run(sleep(clock, 1_000));
      t.deepEqual(await run(client.receive('jobs', first)), []);
      await run(sleep(clock, 10_000));
      like(t, await run(client.receive('jobs', first)), [{ attempt: 1 }]);
    });
  }
}

test.serial('a cancelled receive takes no message in the last call of its wait', async (t) => {
  const { client, run, send, clock } = await startMaster(t, { partitions: 3 });
  // The watches miss the message, as they do if it arrives just before the end.
  const { next } = Readiness.prototype;
  t.teardown(() => void Object.assign(Readiness.prototype, { next }));
  Readiness.prototype.next = () => sleep(clock, 2_000).then(() => null);
  const waiting = client.receive('jobs', { request_id: 'r', repeated: false, wait_ms: 2_000 });
  await run(sleep(clock, 1_000));
  await run(client.receive('jobs', { request_id: 'r', cancel: true }));
  await send('a');
  t.deepEqual(await run(waiting), []);
});

test('a master forgets the oldest of too many cancellations', async (t) => {
  const { target } = await startMaster(t);
  const repetitions = new Repetitions();
  for (let at = 0; at <= CANCELLATIONS_MAX; at += 1) repetitions.cancel(target, `r${at}`, 1);
  t.false(repetitions.isCancelled(target, 'r0', 0));
  t.true(repetitions.isCancelled(target, 'r1', 0));
});

test('a cancel returns the leases of its receive and no others, and needs a request id', async (t) => {
  const master = await startMaster(t);
  await master.send('a', 'b');
  const leased = await master.receive({ max: 1, request_id: 'r' });
  like(t, await master.receive({ request_id: 'r', cancel: true }), [{ receipt: leased[0]?.receipt }, undefined]);
  t.deepEqual(await master.receive({ request_id: 'other', cancel: true }), []);
  await t.throwsAsync(master.receive({ cancel: true }), { message: /cancel needs the request_id/ });
});

test('a request ends with its first delivery, and leaves no subscription, timer or listener', async (t) => {
  const master = await startMaster(t);
  const [timers, caller] = [trackTimers(master.clock), new CountingCaller()];
  const receiving = receive(master, { max: 5 }, caller);
  await master.send('a');
  await master.run(receiving);
  t.is(master.store.queues.lines.count, 0);
  t.false([...timers].some(({ delay_ms }) => delay_ms === WAIT_MS));
  t.is(caller.listeners, 0);
});

test('a caller that goes while it waits gets an empty reply', async (t) => {
  const master = await startMaster(t);
  const caller = new SingleCaller();
  const receiving = receive(master, {}, caller);
  caller.leave();
  t.deepEqual((await master.run(receiving)).messages, []);
});

test('a caller that goes during its lease costs the message no attempt', async (t) => {
  const master = await startMaster(t);
  await master.send('a');
  const caller = new SingleCaller();
  const receiving = receive(master, {}, caller);
  caller.leave();
  like(t, await t.throwsAsync(master.run(receiving)), { reason: 'unavailable', outcome_unknown: true });
  like(t, await master.receive(), [{ attempt: 1 }]);
});

test('a reply has the priority of the next message', async (t) => {
  const master = await startMaster(t);
  await master.send(message('a', { priority: 1 }), message('b', { priority: 1 }));
  t.is((await master.run(receive(master))).next_priority, 1);
});

test('a worker that has waited for a millisecond before its request must confirm its leases', async (t) => {
  const master = await startMaster(t);
  await master.send('a', 'b', 'c', 'd');
  for (const wait_ms of [0, WAIT_MS]) {
    for (const waited_ms of [0, 1]) {
      const reply = await master.run(receive(master, { wait_ms, waited_ms, confirms: true }));
      t.is(reply.needs_confirmation, waited_ms === 1);
    }
  }
});
