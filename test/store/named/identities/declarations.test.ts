/** No message with stable keys reaches a receiver that has not declared `stable_keys`. */
import test from 'ava';
import { like } from '../../../support/like.js';
import { bodiesOf, message } from '../fixture.js';
import { startMaster } from '../master/fixture.js';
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

  test(`the setting ends an undeclared wait at ${partitions} partitions, and a declared one goes on`, async (t) => {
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

test('a queue that is created again without the setting refuses nobody', async (t) => {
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

test('a lease that is being replicated while the setting arrives gets only an earlier message', async (t) => {
  const { create, turnOn, send, client, run, store, clock, take } = startKeys(t);
  await create('jobs', { stable_keys: false });
  await send('jobs', message('plain'));
  // This lets later commands overtake the lease, which a real log never does.
  let release = (): void => undefined;
  const held = new Promise<void>((resolve) => {
    release = resolve;
  });
  store.log.intercept = (operation) => operation === 'lease' && held;
  const receiving = failureOf(client.receive('jobs', { max: 1 }));
  await clock.advance(10);
  await turnOn('jobs');
  await send('jobs', message('stable'));
  release();
  like(t, await run(receiving), [{ has_stable_key: false }]);
  t.true((await take('jobs')).message.has_stable_key);
});
