/** No message with stable keys reaches a receiver that has not declared `stable_keys`. */
import test from 'ava';
import { partitionOfKey } from '../../../../src/ts/store_client/queues/sending/partitioning.js';
import { gate } from '../../../sdk/client/fixture.js';
import { like } from '../../../support/like.js';
import { bodiesOf, message } from '../fixture.js';
import { callService, startMaster } from '../master/fixture.js';
import { startKeys } from './fixture.js';

const REFUSAL = { reason: 'invalid_argument', field: 'stable_keys', outcome_unknown: false };
const WAIT = { wait_ms: 60_000 };

const failureOf = (call: Promise<unknown>): Promise<unknown> => call.catch((error: unknown) => error);

for (const partitions of [1, 4]) {
  test(`a queue with ${partitions} partitions refuses an undeclared receive, with or without messages`, async (t) => {
    const { create, send, take, client, run } = startKeys(t);
    await create('jobs', { partitions });
    for (const has_message of [false, true]) {
      if (has_message) await send('jobs', message('a'));
      for (const options of [{}, WAIT, { request_id: 'first' }])
        like(t, await run(failureOf(client.receive('jobs', options))), REFUSAL);
    }
    await t.throwsAsync(run(client.receive('jobs')), { message: /upgrade the worker.*"stable_keys": true/ });
    t.is((await take('jobs')).message.attempt, 1);
  });

  test(`the setting ends an undeclared wait at ${partitions} partitions, and a declared one continues`, async (t) => {
    const { create, turnOn, send, cluster, run, clock } = startKeys(t);
    await create('jobs', { partitions, stable_keys: false });
    let failure: unknown;
    void failureOf(cluster.connect().receive('jobs', WAIT)).then((error) => {
      failure = error;
    });
    const declared = cluster.connect().receive('jobs', { stable_keys: true, ...WAIT });
    await clock.advance(1_000);
    t.is(failure, undefined);
    await turnOn('jobs');
    await clock.advance(1_000);
    like(t, failure, REFUSAL);
    await send('jobs', message('a'));
    t.deepEqual(bodiesOf(await run(declared)), ['a']);
  });

  test(`a client that knows only the old settings of ${partitions} partitions gets no message`, async (t) => {
    const { create, turnOn, send, cluster, run } = startKeys(t);
    await create('jobs', { partitions, stable_keys: false });
    const stale = cluster.connect();
    t.deepEqual(await run(stale.receive('jobs')), []);
    await turnOn('jobs');
    await send('jobs', message('a'));
    for (const options of [{}, WAIT]) like(t, await run(failureOf(stale.receive('jobs', options))), REFUSAL);
  });
}

test('a queue that is created again without the setting refuses no worker', async (t) => {
  const { create, send, client, cluster, run } = startKeys(t);
  await create('jobs', { partitions: 4 });
  const stale = cluster.connect();
  await run(stale.catalog.getQueue('jobs'));
  await run(client.catalog.deleteQueue('jobs'));
  await create('jobs', { partitions: 4, stable_keys: false });
  await send('jobs', message('a'));
  t.deepEqual(bodiesOf(await run(stale.receive('jobs'))), ['a']);
});

test('an undeclared worker still finds the leases that it had before the setting', async (t) => {
  const { create, turnOn, send, client, run } = startKeys(t);
  await create('jobs', { stable_keys: false });
  await send('jobs', message('a'));
  await run(client.receive('jobs', { request_id: 'lost' }));
  await turnOn('jobs');
  t.deepEqual(bodiesOf(await run(client.receive('jobs', { request_id: 'lost', cancel: true }))), ['a']);
});

test('an undeclared request does not get the leases of a declared one with the same id', async (t) => {
  const { call, send } = await startMaster(t, { stable_keys: true });
  await send('a');
  const request = { max: 1, request_id: 'shared' };
  await call('Lease', { stable_keys: true, ...request });
  for (const max of [0, 1]) await t.throwsAsync(call('Lease', { ...request, max }), { message: /has stable_keys/ });
  like(t, (await call('Lease', { stable_keys: true, ...request })).messages, [{ attempt: 1 }]);
});

test('a lease that waits for the tokens of a rate limit while the setting arrives takes no message', async (t) => {
  const { create, turnOn, send, cluster, run, store, clock, takeAll } = startKeys(t);
  const { queue } = await create('jobs', { partitions: 2, rate_per_s: 1_000, stable_keys: false });
  // The second partition asks the first one for its tokens.
  const [key, later_key] = [...'abcdefgh'].filter((each) => partitionOfKey(queue, each) === 1);
  await send('jobs', message('plain', { key }));
  const tokens = gate();
  const { call } = cluster.rpc;
  cluster.rpc.call = async (...request) => {
    if (request[2] === 'TakeRate') await tokens.opened;
    return call(...request);
  };
  const target = store.queues.connection.targetOf({ queue, index: 1, group_id: 1 });
  const leasing = failureOf(callService(store, 'Lease', target, { max: 1 }));
  await clock.advance(10);
  await turnOn('jobs');
  await send('jobs', message('stable', { key: later_key, priority: 9 }));
  tokens.open();
  like(t, await run(leasing), { reason: 'invalid_argument' });
  t.deepEqual(bodiesOf((await takeAll('jobs')).map((job) => job.message)), ['stable', 'plain']);
});
