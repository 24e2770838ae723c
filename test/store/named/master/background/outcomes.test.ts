/** The background work that the status of messages and the way back from a dead-letter queue depend on. */
import test from 'ava';
import { sleep } from '../../../../../src/ts/common/time/environment.js';
import { like } from '../../../../support/like.js';
import { GARBAGE_BYTES_MIN, MIB, startVirtual } from '../../../../support/virtual_store.js';
import { message, receiptsOf, receiveAll, sendAll } from '../../fixture.js';
import { passThrough } from './traffic.js';

test('outcomes, errors and results are carried forward, and survive a restart from a checkpoint', async (t) => {
  const { cluster, clock, store, client, run } = startVirtual(t);
  const { catalog, leases, admin, status } = client;
  cluster.history_bytes_max = MIB;
  await run(catalog.createQueue('busy', { history_ms: 0 }));
  await run(catalog.createQueue('jobs', { max_attempts: 0 }));
  const ids = await run(
    sendAll(client, 'jobs', ...['retried', 'plain', 'dead', 'purged'].map((body) => message(body))),
  );
  const next = async (): Promise<string[]> => receiptsOf(await run(receiveAll(client, 'jobs', 1, { max: 1 })));
  const reasons = [1, 2, 3, 4, 5, 6].map((attempt) => `error ${attempt}`);
  for (const reason of reasons) await run(leases.nack('jobs', await next(), { reason, delay_ms: 0 }));
  await run(leases.ack('jobs', await next(), { results: [Buffer.from('paid')] }));
  await run(leases.ack('jobs', await next()));
  await run(leases.nack('jobs', await next(), { reason: 'declined', dead: true }));
  await run(admin.purge('jobs', 'default'));

  const readAll = async () =>
    (await run(Promise.all(ids.map((id) => status.find('jobs', id))))).map(({ groups }) => groups[0]);
  const before = await readAll();
  like(t, before, [
    { attempts: 7, details: { outcome: 'acknowledged', errors: reasons.slice(1).map((reason) => ({ reason })) } },
    { attempts: 1, details: { outcome: 'acknowledged' } },
    { attempts: 1, details: { outcome: 'dead_lettered', errors: [{ reason: 'declined' }] } },
    { attempts: 0, details: { outcome: 'purged' } },
  ]);
  t.is(Buffer.from(before[0]?.details?.result ?? []).toString(), 'paid');
  for (const _round of [1, 2]) {
    await run(passThrough(client, 'busy', 6));
    await clock.until('the log is freed', () => store.log_bytes < GARBAGE_BYTES_MIN);
    t.deepEqual(await readAll(), before);
    store.restart();
    t.deepEqual(await readAll(), before);
  }
  t.true(store.log.count('carry') >= 2);
});

test('a redrive waits for the dead letters for as long as they keep moving to the dead_letter_queue', async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('failed'));
  await run(client.catalog.createQueue('jobs', { dead_letter_queue: 'failed' }));
  await run(sendAll(client, 'jobs', ...new Array(40).fill(message('job'))));
  store.log.intercept = (operation) => operation === 'dead_letters' && sleep(clock, 1_500);
  await run(client.leases.nack('jobs', receiptsOf(await run(receiveAll(client, 'jobs', 40))), { dead: true }));
  const queue = await run(client.catalog.getQueue('jobs'));
  t.is(await run(client.status.returnDeadLetters(queue, ['default'], {})), 40);
});

test('a wait asks ever less often while no master answers, and then gets its outcome', async (t) => {
  const { cluster, clock, store, client, run } = startVirtual(t);
  cluster.history_bytes_max = MIB;
  await run(client.catalog.createQueue('jobs'));
  const [id = ''] = await run(sendAll(client, 'jobs', message('job')));
  await run(client.status.awaitOutcome('jobs', id, { group: 'default', wait_ms: 1 }));
  const { call } = cluster.rpc;
  let calls = 0;
  cluster.rpc.call = (...request) => {
    if (request[2] === 'AwaitMessage') calls += 1;
    return call(...request);
  };
  store.is_reachable = false;
  const waiting = client.status.awaitOutcome('jobs', id, { group: 'default', wait_ms: 60_000 });
  await clock.advance(20_000);
  t.true(calls > 5 && calls < 30, `${calls} calls`);
  store.is_reachable = true;
  await run(client.leases.ack('jobs', receiptsOf(await run(receiveAll(client, 'jobs', 1)))));
  like(t, (await run(waiting)).groups, [{ details: { outcome: 'acknowledged' } }]);
});

test('without a history, a wait still gets an outcome that came after the previous wait had ended', async (t) => {
  const { clock, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs', { history_ms: 0 }));
  const [id = ''] = await run(sendAll(client, 'jobs', message('job')));
  const wait = () => run(client.status.awaitOutcome('jobs', id, { group: 'default', wait_ms: 100 }));
  await wait();
  await run(client.leases.ack('jobs', receiptsOf(await run(receiveAll(client, 'jobs', 1)))));
  await clock.advance(2_000);
  like(t, (await wait()).groups, [{ details: { outcome: 'acknowledged' } }]);
});

test('a replayed dead letter has the status of its new delivery', async (t) => {
  const { cluster, client, run } = startVirtual(t);
  cluster.history_bytes_max = MIB;
  await run(client.catalog.createQueue('jobs'));
  const [id = ''] = await run(sendAll(client, 'jobs', message('job')));
  await run(client.leases.nack('jobs', receiptsOf(await run(receiveAll(client, 'jobs', 1))), { dead: true }));
  await run(client.admin.replay('jobs', 'default', 0));
  await run(receiveAll(client, 'jobs', 1));
  like(t, (await run(client.status.find('jobs', id))).groups, [{ state: 'in_flight' }]);
});
