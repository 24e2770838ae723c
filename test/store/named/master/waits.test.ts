/** The requests that a master holds: their limits, and what ends them. */
import test from 'ava';
import { like } from '../../../support/like.js';
import { message, receiptsOf } from '../fixture.js';
import { assertRefused } from '../shared_store.js';
import { startMaster } from './fixture.js';

const WAIT = { id: 1, wait_ms: 1_000 };
const WATCH_LEASES = { ids: [1], leases: [1], wait_ms: 1_000 };

for (const method of ['Watch', 'WatchLeases', 'AwaitMessage'] as const) {
  test(`a replica that is stopping refuses ${method}`, async (t) => {
    const { store, target, send, receive, call } = await startMaster(t);
    await send('a');
    await receive();
    store.queues.endWatches();
    const fields = { ...WAIT, ...WATCH_LEASES, queue_ids: [target.queue_id] };
    await assertRefused(t, call(method, fields), 'unavailable', /stopping/);
  });
}

for (const [method, fields, limit] of [
  ['AwaitMessage', WAIT, 150],
  ['WatchLeases', WATCH_LEASES, 100],
] as const) {
  test(`a replica holds ${limit} calls of ${method}, and refuses more until those end`, async (t) => {
    const { run, send, receive, begin, call } = await startMaster(t);
    await send('a');
    await receive();
    const held = Array.from({ length: limit }, () => begin(method, fields));
    await assertRefused(t, call(method, fields), 'overloaded');
    await run(Promise.all(held));
    await t.notThrowsAsync(call(method, fields));
  });
}

test('a wait for an outcome outlasts the ack of another message and a replay', async (t) => {
  const { client, clock, run, send, receive, begin } = await startMaster(t);
  await send('other', message('awaited', { delay_ms: 5_000 }));
  const waiting = begin('AwaitMessage', { id: 2, wait_ms: 60_000 });
  await run(client.leases.ack('jobs', receiptsOf(await receive())));
  await run(client.admin.replay('jobs', 'default', 0));
  await clock.advance(5_000);
  await run(client.leases.ack('jobs', receiptsOf(await receive())));
  like(t, (await run(waiting)).messages, [{ details: { outcome: 'acknowledged' } }]);
});

test('a watch of a lease reports the abort of its message', async (t) => {
  const { run, send, receive, begin, call } = await startMaster(t);
  await send('a');
  await receive();
  const watching = begin('WatchLeases', WATCH_LEASES);
  await call('AbortMessage', { id: 1 });
  t.deepEqual((await run(watching)).aborted, [0]);
});

test('a wait for a message that was both replayed and redriven ends only with its second copy', async (t) => {
  const { client, run, send, receive, begin } = await startMaster(t);
  await send('a');
  await run(client.leases.nack('jobs', receiptsOf(await receive()), { dead: true }));
  await run(client.admin.replay('jobs', 'default', 0));
  await run(client.admin.redrive('jobs', 'default', { all: true }));
  const waiting = begin('AwaitMessage', { id: 1, wait_ms: 60_000 });
  for (const _copy of [1, 2]) await run(client.leases.ack('jobs', receiptsOf(await receive({ max: 1 }))));
  like(t, (await run(waiting)).messages, [{ details: { outcome: 'acknowledged' } }]);
});
