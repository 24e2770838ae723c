import test, { type ExecutionContext } from 'ava';
import { returningOf } from '../../../../../src/ts/store/features/returns/state/returning.js';
import { SEND_STATE_BYTES_MAX } from '../../../../../src/ts/store/queue/limits.js';
import type { NewQueueSettings } from '../../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import { like } from '../../../../support/like.js';
import { countSends, holdSends, startVirtual } from '../../../../support/virtual_store.js';
import { bodiesOf, message, receiptsOf, receiveAll, sendAll } from '../../fixture.js';

const BODIES = Array.from({ length: 20 }, (_, index) => String(index).padEnd(100, '.'));

/** The queue "jobs" in store 2, whose dead letters go to the queue "failed", which begins in store 1. */
async function withDeadLetterQueue(t: ExecutionContext, settings: NewQueueSettings = {}) {
  const { cluster, clock, client, run, store: target } = startVirtual(t);
  const source = cluster.addStore(2);
  await run(client.catalog.createQueue('failed', settings));
  await run(client.catalog.createQueue('jobs', { dead_letter_queue: 'failed' }));
  const reject = async (messages = BODIES.map((body) => message(body))) => {
    const ids = await run(sendAll(client, 'jobs', ...messages));
    const received = await run(receiveAll(client, 'jobs', messages.length));
    await run(client.leases.nack('jobs', receiptsOf(received), { dead: true, reason: 'declined' }));
    return ids;
  };
  const deadLetters = () => source.partition('jobs').group(1).dead.count;
  const untilForwarded = () => clock.until('the dead letters are forwarded', () => deadLetters() === 0);
  const stored = async () => (await run(client.admin.stats('failed'))).sent;
  return { clock, client, run, source, target, reject, deadLetters, untilForwarded, stored };
}

test('a forwarded dead letter has its body, key and headers, and says where it comes from', async (t) => {
  const { client, run, reject, untilForwarded } = await withDeadLetterQueue(t);
  const [id] = await reject([message('a', { key: 'k', headers: [{ name: 'trace', value: Buffer.from('7') }] })]);
  await untilForwarded();
  const received = await run(receiveAll(client, 'failed', 1));
  const origin = { queue: 'jobs', group: 'default', id, reason: 'declined', attempts: 1 };
  like(t, received, [{ key: 'k', attempt: 1, headers: [{ name: 'trace' }], origin }]);
  t.deepEqual(bodiesOf(received), ['a']);
});

test("the dead letters of a tenant go to the tenant's partition, whatever their keys", async (t) => {
  const { client, run, reject, untilForwarded } = await withDeadLetterQueue(t, { partitions: 4 });
  await reject(BODIES.map((body) => message(body, { tenant: 'acme', key: body })));
  await untilForwarded();
  // A purge of a tenant visits just the tenant's partition.
  t.is(await run(client.admin.purgeMatching('failed', 'default', { tenant: 'acme' })), BODIES.length);
});

for (const partitions of [1, 3]) {
  for (const restarts of [false, true]) {
    const fault = restarts ? 'the masters change before the drop' : 'the drop fails';
    test(`each dead letter is stored once in ${partitions} partitions if ${fault}`, async (t) => {
      const rig = await withDeadLetterQueue(t, { partitions });
      const { clock, client, run, source, target } = rig;
      source.log.refuse('dead_letters');
      const ids = await rig.reject();
      await clock.advance(3_000);
      t.is(rig.deadLetters(), ids.length);
      t.not(await rig.stored(), 0);
      for (const store of restarts ? [source, target] : []) {
        store.checkpoint();
        store.restart();
      }
      source.log.refuse(null);
      await rig.untilForwarded();
      t.is(await rig.stored(), ids.length);
      const received = await run(receiveAll(client, 'failed', ids.length));
      t.deepEqual(received.map(({ origin }) => origin?.id).sort(), ids.toSorted());
    });
  }
}

test('dead letters stay while the store of the target is down or full', async (t) => {
  const { clock, source, target, reject, deadLetters, untilForwarded, stored } = await withDeadLetterQueue(t);
  await reject([message('first')]);
  await untilForwarded();
  target.is_reachable = false;
  await reject();
  await clock.advance(8_000);
  Object.assign(target, { is_reachable: true, reserve_bytes: 0 });
  await clock.advance(3_000);
  t.is(deadLetters(), BODIES.length);
  t.regex(source.lines[0] ?? '', /^WARN cannot move dead letters to the dead_letter_queue; will retry/);
  target.reserve_bytes = null;
  await untilForwarded();
  t.is(await stored(), 1 + BODIES.length);
});

test('dead letters wait while the target is full, and pass in order as it is consumed', async (t) => {
  const { clock, client, run, reject, deadLetters } = await withDeadLetterQueue(t, { max_bytes: 1_000 });
  await reject();
  await clock.advance(5_000);
  t.true(deadLetters() > 10 && deadLetters() < BODIES.length, `${deadLetters()} dead letters are left`);
  const bodies = [];
  while (bodies.length < BODIES.length) {
    const received = await run(receiveAll(client, 'failed', 1));
    await run(client.leases.ack('failed', receiptsOf(received)));
    bodies.push(...bodiesOf(received));
  }
  t.deepEqual(bodies, BODIES);
});

test('setting dead_letter_queue forwards the dead letters that a queue already has', async (t) => {
  const { clock, client, run, reject, deadLetters, untilForwarded, stored } = await withDeadLetterQueue(t);
  await run(client.catalog.updateQueue('jobs', { dead_letter_queue: '' }));
  await reject();
  await clock.advance(3_000);
  t.is(deadLetters(), BODIES.length);
  await run(client.catalog.updateQueue('jobs', { dead_letter_queue: 'failed' }));
  await untilForwarded();
  t.is(await stored(), BODIES.length);
});

test('the dead letters of a queue that was created again are not taken for repetitions', async (t) => {
  const { clock, client, run, reject, untilForwarded, stored } = await withDeadLetterQueue(t);
  await reject();
  await untilForwarded();
  await run(client.catalog.deleteQueue('jobs'));
  await run(client.catalog.createQueue('jobs', { dead_letter_queue: 'failed' }));
  await reject();
  await clock.advance(1_000);
  t.is(await stored(), 2 * BODIES.length);
});

test('a dead letter cannot be redriven while its copy may be in the dead_letter_queue', async (t) => {
  const { client, run, source, reject, deadLetters } = await withDeadLetterQueue(t);
  source.log.refuse('dead_letters');
  await reject([message('a')]);
  const error = await t.throwsAsync(run(client.admin.redrive('jobs', 'default', { all: true }, { timeout_ms: 100 })));
  like(t, error, { reason: 'queue_in_use', outcome_unknown: false });
  t.is(deadLetters(), 1);
});

test('dead letters are forwarded to a Paxos group that refuses other sends for its size', async (t) => {
  const { source, target, reject, untilForwarded, stored } = await withDeadLetterQueue(t);
  t.not(source.state.count * target.state.count, 0, 'the queues are in different stores');
  target.state.state_bytes = SEND_STATE_BYTES_MAX;
  await reject([message('a')]);
  await untilForwarded();
  t.is(await stored(), 1);
});

test('a dead letter that exceeds the max_bytes of the target does not block the later ones', async (t) => {
  const { client, run, reject, untilForwarded } = await withDeadLetterQueue(t, { max_bytes: 1_000 });
  const bodies = ['before', 'large'.padEnd(2_000, '.'), 'after'];
  await reject(bodies.map((body) => message(body)));
  const received = await run(receiveAll(client, 'failed', 2));
  await run(client.leases.ack('failed', receiptsOf(received)));
  await untilForwarded();
  t.deepEqual(bodiesOf([...received, ...(await run(receiveAll(client, 'failed', 1)))]), bodies);
});

/** Spreads 64 dead letters over the 32 partitions of "jobs", and then sets "failed" as its `dead_letter_queue`. */
async function withManySenders(t: ExecutionContext, settings: NewQueueSettings) {
  const { cluster, clock, client, run, store } = startVirtual(t);
  await run(client.catalog.createQueue('failed', settings));
  const { queue: jobs } = await run(client.catalog.createQueue('jobs', { partitions: 32 }));
  await run(
    sendAll(client, 'jobs', ...Array.from({ length: 64 }, (_, at) => message('x'.repeat(100), { key: `k${at}` }))),
  );
  await run(client.leases.nack('jobs', receiptsOf(await run(receiveAll(client, 'jobs', 64))), { dead: true }));
  const senders = () => [...store.state.values()].filter((partition) => partition.group(1).dead.count > 0).length;
  const calls = countSends(cluster);
  await run(client.catalog.updateQueue('jobs', { dead_letter_queue: 'failed' }));
  return { clock, client, run, store, jobs, calls, senders };
}

test('a full dead_letter_queue gets one attempt a second, however many partitions wait for it', async (t) => {
  const { clock, client, run, calls, senders } = await withManySenders(t, { max_bytes: 500 });
  await clock.advance(3_000);
  const before = calls.count;
  await clock.advance(2_000);
  t.true(senders() > 16);
  t.true(calls.count - before <= 3, `there were ${calls.count - before} attempts`);
  await run(client.catalog.updateQueue('failed', { max_bytes: 0 }));
  await clock.until('the dead letters are forwarded', () => senders() === 0);
  like(t, await run(client.admin.stats('failed')), { sent: 64 });
});

test('a node forwards a bounded number of batches of dead letters at once', async (t) => {
  const { clock, calls, senders } = await withManySenders(t, { partitions: 32 });
  await clock.until('the dead letters are forwarded', () => senders() === 0);
  t.true(calls.running_max <= 16, `${calls.running_max} calls ran at once`);
});

test('a redrive that has failed continues in a bounded number of batches, and returns each message once', async (t) => {
  const { clock, client, run, store, jobs, calls, senders } = await withManySenders(t, { partitions: 32 });
  await clock.until('the dead letters are forwarded', () => senders() === 0);
  const returning = () => [...store.state.values()].filter((partition) => returningOf(partition).refs.count > 0).length;
  const failed = await run(client.catalog.getQueue('failed'));
  store.reserve_bytes = 1_000_000;
  const request = { origin: jobs, groups: ['default'] };
  const steps = failed.partitions.map((_, index) =>
    store.queues.connection.callPartition('ReturnMessages', { queue: failed, index }, request, { timeout_ms: 100 }),
  );
  await run(Promise.allSettled(steps));
  t.true(returning() > 16);
  store.restart();
  store.reserve_bytes = null;
  await clock.until('the messages are back', () => returning() === 0);
  t.true(calls.running_max <= 16, `${calls.running_max} calls ran at once`);
  t.is(new Set((await run(receiveAll(client, 'jobs', 64))).map(({ id }) => id)).size, 64);
  t.deepEqual(await run(client.receive('jobs')), []);
});

test('the forwarder skips the dead letters of a queue that is deleted while they wait for memory', async (t) => {
  const { cluster, clock, client, run, store: target } = startVirtual(t);
  cluster.addStore(2);
  await run(client.catalog.createQueue('failed'));
  await run(client.catalog.createQueue('jobs', { partitions: 24, stores: [2], dead_letter_queue: 'failed' }));
  await run(sendAll(client, 'jobs', ...Array.from({ length: 200 }, (_, at) => message('', { key: `k${at}` }))));
  const receipts = receiptsOf(await run(receiveAll(client, 'jobs', 200)));
  const [held, calls] = [holdSends(target), countSends(cluster)];
  await run(client.leases.nack('jobs', receipts, { dead: true }));
  await clock.advance(1_500);
  t.is(calls.running, 16, 'the other partitions wait');
  await run(client.catalog.deleteQueue('jobs'));
  held.release();
  await clock.advance(1_000);
  t.is(calls.count, 16);
  t.deepEqual(cluster.fatal, []);
});
