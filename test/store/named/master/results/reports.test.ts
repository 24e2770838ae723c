/** What a master adds to the status of a message. */
import test from 'ava';
import { LEASE_EXPIRED } from '../../../../../src/ts/common/text/error_text.js';
import { like } from '../../../../support/like.js';
import { message, receiptsOf } from '../../fixture.js';
import { startJobs } from './fixture.js';

test('a status names the worker only until its lease expires', async (t) => {
  const { clock, send, call } = await startJobs(t, { lease_ms: 1_000 });
  await send('job');
  await call('Lease', { max: 1, per_key: 1, worker: 'ada' });
  like(t, (await call('FindMessage', { id: 1 })).messages, [{ state: 'in_flight', details: { worker: 'ada' } }]);
  await clock.advance(1_500);
  like(t, (await call('FindMessage', { id: 1 })).messages, [{ state: 'ready', details: { worker: '' } }]);
});

test('only a message that could be leased waits for the rate, and only once that is used up', async (t) => {
  const { send, receive, call } = await startJobs(t, { rate_per_s: 1 });
  const waitingFor = async (id: number) => (await call('FindMessage', { id })).messages[0]?.details?.waiting_for;
  await send('first', 'second', message('delayed', { delay_ms: 60_000 }));
  t.is(await waitingFor(2), 'worker');
  await receive();
  t.is(await waitingFor(2), 'rate');
  t.is(await waitingFor(3), 'delay');
});

test('a message of a queue without groups waits for a worker', async (t) => {
  const { send, call } = await startJobs(t, { groups: [] });
  await send('job');
  like(t, (await call('FindMessage', { id: 1 })).messages, [{ group_id: 0, details: { waiting_for: 'worker' } }]);
});

test('a dead letter whose last lease has expired gives that as its reason', async (t) => {
  const { clock, send, receive, call } = await startJobs(t, { lease_ms: 1_000, max_attempts: 1 });
  await send('job');
  await receive();
  await clock.advance(1_500);
  like(t, (await call('FindMessage', { id: 1 })).messages, [{ state: 'dead', reason: LEASE_EXPIRED }]);
});

test('only the status in the first group carries a record', async (t) => {
  const { client, run, send, receive, call } = await startJobs(t, { groups: ['default', 'audit'] });
  await send('job');
  await run(client.leases.nack('jobs', receiptsOf(await receive()), { reason: 'declined' }));
  const { messages } = await call('FindMessage', { id: 1 });
  t.deepEqual(
    messages.map((each) => each.message.length > 0),
    [true, false],
  );
});
