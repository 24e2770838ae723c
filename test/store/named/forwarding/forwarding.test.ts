/** Acks with sends from their client to their targets, on two stores in virtual time. */
import test, { type ExecutionContext } from 'ava';
import { ACK_SENDS_MAX, WAITING_SEND_LIMITS } from '../../../../src/ts/protocol/queues/limits.js';
import { waitingSendsOf } from '../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import type { NewQueueSettings } from '../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import { partitionOfKey } from '../../../../src/ts/store_client/queues/sending/partitioning.js';
import type { OutgoingMessage } from '../../../../src/ts/store_client/queues/sending/sender.js';
import type { AckSend } from '../../../../src/ts/store_client/queues/settling/ack_sends.js';
import { like } from '../../../support/like.js';
import { countSends, GARBAGE_BYTES_MIN, holdSends, startVirtual } from '../../../support/virtual_store.js';
import { bodiesOf, message, receiptsOf, receiveAll, sendAll } from '../fixture.js';
import { passThrough } from '../master/background/traffic.js';

const toEmails = (body: string, fields?: OutgoingMessage): AckSend => ({
  queue: 'emails',
  message: message(body, fields),
});
const numbered = (count: number): string[] => Array.from({ length: count }, (_, at) => String(at).padEnd(100, '.'));

/** The queue "orders" in store 2, and the queue "emails" in store 1, which also has the catalog. */
async function withTwoStores(t: ExecutionContext, settings: NewQueueSettings = {}) {
  const { cluster, clock, client, run, store: target } = startVirtual(t);
  const { queue: emails } = await run(client.catalog.createQueue('emails', settings));
  const source = cluster.addStore(2, 1_000_000);
  await run(client.catalog.createQueue('orders'));
  const lease = async (count: number) => {
    await run(sendAll(client, 'orders', ...numbered(count).map((body) => message(body))));
    return receiptsOf(await run(receiveAll(client, 'orders', count)));
  };
  /** Resolves to "ok" or the reason of the failure, for each ack. */
  const ack = async (sends: AckSend[][], receipts?: string[]) => {
    const results = await run(client.leases.ack('orders', receipts ?? (await lease(sends.length)), { sends }));
    return results.map((error) => error?.reason ?? 'ok');
  };
  const waiting = () => waitingSendsOf(source.partition('orders')).count;
  const untilForwarded = () => clock.until('the sends are forwarded', () => waiting() === 0);
  const stored = async () => (await run(client.admin.stats('emails'))).sent;
  const list = async () => (await run(client.waiting_sends.list('orders'))).sends;
  return { cluster, clock, client, run, source, target, emails, lease, ack, waiting, untilForwarded, stored, list };
}

test('a send keeps its key, headers, priority, tenant, delay and dedup_id, and may go to its own queue', async (t) => {
  const { client, run, ack, untilForwarded } = await withTwoStores(t);
  const fields = {
    key: 'k',
    tenant: 'acme',
    priority: 9,
    dedup_id: 'd',
    headers: [{ name: 'h', value: Buffer.from('1') }],
  };
  const own = { queue: 'orders', message: message('own') };
  await ack([
    [toEmails('later', { delay_ms: 50_000 }), toEmails('plain'), toEmails('a', fields), toEmails('b', fields), own],
  ]);
  await untilForwarded();
  const received = await run(client.receive('emails', { max: 10, per_key: 10 }));
  t.deepEqual(bodiesOf(received), ['a', 'plain']);
  like(t, received[0], { ...fields, headers: [{ name: 'h' }], origin: undefined });
  t.deepEqual(bodiesOf(await run(receiveAll(client, 'orders', 1))), ['own']);
  like(t, await run(client.admin.stats('emails')), { sent: 3, groups: [{ delayed: 1 }] });
});

test('each send is stored once, in order, if both masters change before it is removed at its source', async (t) => {
  const { clock, client, run, source, target, ack, waiting, untilForwarded, stored } = await withTwoStores(t, {
    partitions: 3,
  });
  const bodies = numbered(60);
  const sends = bodies.map((body, at) => toEmails(body, { key: at % 2 === 0 ? 'k' : '' }));
  source.log.refuse('forwarded');
  await ack([sends.slice(0, 30), sends.slice(30)]);
  await clock.advance(3_000);
  t.deepEqual([waiting(), await stored()], [60, 60]);
  for (const store of [source, target]) {
    store.checkpoint();
    store.restart();
  }
  source.log.refuse(null);
  await untilForwarded();
  t.is(await stored(), 60);
  const received = await run(receiveAll(client, 'emails', 60, { per_key: 60 }));
  t.deepEqual(
    bodiesOf(received.filter(({ key }) => key === 'k')),
    bodies.filter((_, at) => at % 2 === 0),
  );
});

test('a full partition blocks no other, and takes its sends in order as it is consumed', async (t) => {
  const { clock, client, run, emails, ack, list } = await withTwoStores(t, { partitions: 2, max_bytes: 1_000 });
  const [full = '', other = ''] = [0, 1].map((index) =>
    [...'abcdefgh'].find((key) => partitionOfKey(emails, key) === index),
  );
  const bodies = numbered(20);
  await ack([bodies.map((body) => toEmails(body, { key: full })), [toEmails('other', { key: other })]]);
  await clock.advance(3_000);
  like(t, await run(client.admin.listMessages('emails', { key: other })), { messages: [{ key: other }] });
  const sends = await list();
  t.true(sends.length > 10 && sends.every(({ reason }) => /has no space/.test(reason)));
  const stats = await run(client.admin.stats('orders'));
  t.is(stats.waiting_sends, sends.length);
  t.true(stats.oldest_waiting_send_age_ms >= 3_000);
  const received = [];
  while (received.length <= bodies.length) {
    received.push(...(await run(receiveAll(client, 'emails', 1))));
    await run(client.leases.ack('emails', receiptsOf(received.slice(-1))));
  }
  t.deepEqual(bodiesOf(received.filter(({ key }) => key === full)), bodies);
});

test('sends wait for a deleted queue, never reach a new one of its name, and can be dropped', async (t) => {
  const { cluster, clock, client, run, source, ack, waiting, untilForwarded, list } = await withTwoStores(t, {
    max_bytes: 50,
  });
  await run(sendAll(client, 'emails', message('x'.repeat(30))));
  await ack([
    [toEmails('a'), toEmails('b'), toEmails('c')].map((send) => ({
      ...send,
      message: { ...send.message, key: 'k'.repeat(40) },
    })),
  ]);
  // The first client keeps the entry of the deleted queue in its cache.
  const other = cluster.connect();
  await run(other.catalog.deleteQueue('emails'));
  await run(other.catalog.createQueue('emails'));
  await ack([[toEmails('new')]]);
  for (const _master of [1, 2]) {
    await clock.advance(3_000);
    t.true((await list()).every(({ reason }) => reason === 'queue "emails" has been deleted'));
    source.restart();
  }
  t.regex(source.lines.join('\n'), /WARN cannot move waiting sends to their queue/);
  const [first] = await list();
  t.true(waiting() >= 2);
  const left = waiting() - 1;
  t.is(await run(client.waiting_sends.drop('orders', { ids: [first?.id ?? '', 'unknown'] })), 1);
  t.is(await run(client.waiting_sends.drop('orders', { all: true, target: 'others' })), 0);
  t.is(await run(client.waiting_sends.drop('orders', { all: true, target: 'emails' })), left);
  await untilForwarded();
  t.deepEqual(bodiesOf(await run(other.receive('emails', { max: 10 }))), ['new']);
});

test('a new send does not show the failure of sends that were dropped', async (t) => {
  const { clock, client, run, target, ack, list } = await withTwoStores(t);
  target.reserve_bytes = 0;
  await ack([[toEmails('dropped')]]);
  await clock.advance(100);
  t.not((await list())[0]?.reason, '');
  t.is(await run(client.waiting_sends.drop('orders', { all: true })), 1);
  await clock.advance(2_000);
  target.reserve_bytes = null;
  holdSends(target);
  await ack([[toEmails('new')]]);
  like(t, await list(), [{ reason: '' }]);
});

test('an ack for a missing queue fails alone, and keeps its lease', async (t) => {
  const { lease, ack, untilForwarded, stored } = await withTwoStores(t);
  const receipts = await lease(2);
  const missing = { queue: 'missing', message: message('a') };
  t.deepEqual(await ack([[toEmails('a'), missing], [toEmails('b')]], receipts), ['queue_not_found', 'ok']);
  t.deepEqual(await ack([[toEmails('a')], [toEmails('b')]], receipts), ['ok', 'ok']);
  await untilForwarded();
  t.is(await stored(), 2);
});

test('while the store of the target and the catalog is down, acks apply up to the limit, and a refusal writes nothing', async (t) => {
  const { source, target, lease, ack, untilForwarded, stored } = await withTwoStores(t);
  const { messages_max } = WAITING_SEND_LIMITS.per_target_queue;
  const receipts = await lease(1 + messages_max / ACK_SENDS_MAX);
  const sends = receipts.map(() => Array.from({ length: ACK_SENDS_MAX }, () => toEmails('')));
  target.is_reachable = false;
  t.deepEqual(await ack(sends, receipts), [...receipts.slice(1).map(() => 'ok'), 'queue_full']);
  const written = source.log.count('ack_with_sends');
  t.deepEqual(await ack(sends.slice(-1), receipts.slice(-1)), ['queue_full']);
  t.deepEqual([written, source.log.count('ack_with_sends')], [1, 1]);
  t.deepEqual(await ack(sends.slice(0, 1), receipts.slice(0, 1)), ['ok'], 'a repetition needs no room');
  t.deepEqual(source.queues.context.queue_limits.report(), [
    { queue: 'orders', limit: 'waiting_sends', ratio: 1, is_refusing: true },
  ]);
  target.is_reachable = true;
  await untilForwarded();
  t.deepEqual(await ack(sends.slice(-1), receipts.slice(-1)), ['ok']);
  await untilForwarded();
  t.is(await stored(), messages_max + ACK_SENDS_MAX);
});

test('on a full disk, an ack with sends keeps its lease, a plain ack applies, and waiting sends still leave', async (t) => {
  const { source, target, lease, ack, untilForwarded, stored } = await withTwoStores(t);
  target.reserve_bytes = 0;
  await ack([[toEmails('waits')]]);
  const receipts = await lease(2);
  Object.assign(source, { reserve_bytes: 0 });
  t.deepEqual(await ack([[toEmails('a')], []], receipts), ['store_full', 'ok']);
  target.reserve_bytes = null;
  await untilForwarded();
  source.reserve_bytes = null;
  t.deepEqual(await ack([[toEmails('a')], []], receipts), ['ok', 'ok']);
  await untilForwarded();
  t.is(await stored(), 2);
});

test('waiting sends are carried forward intact, and are listed page by page', async (t) => {
  const { clock, client, run, source, target, ack, untilForwarded } = await withTwoStores(t);
  await run(client.catalog.createQueue('busy'));
  target.reserve_bytes = 0;
  await ack([['a', 'b', 'c'].map((body) => toEmails(body))]);
  await run(passThrough(client, 'busy', 6));
  t.true(source.log_bytes > GARBAGE_BYTES_MIN);
  await clock.until('the log is freed', () => source.log_bytes < GARBAGE_BYTES_MIN);
  source.restart();
  const first = await run(client.waiting_sends.list('orders', { limit: 2 }));
  const last = await run(client.waiting_sends.list('orders', { after: first.next }));
  t.deepEqual(
    [...first.sends, ...last.sends].map((send) => bodiesOf([send.message])[0]),
    ['a', 'b', 'c'],
  );
  t.is(last.next, '');
  target.reserve_bytes = null;
  await untilForwarded();
  t.deepEqual(bodiesOf(await run(receiveAll(client, 'emails', 3))), ['a', 'b', 'c']);
});

test('reconciliation finds a waiting send that is missing from its table', async (t) => {
  const { source, target, ack } = await withTwoStores(t);
  target.reserve_bytes = 0;
  await ack([[toEmails('a'), toEmails('b')]]);
  for (const { refs } of waitingSendsOf(source.partition('orders')).targets()) refs.remove(refs.last_position);
  source.queues.reconcile();
  const finding = { kind: 'settlement', consumer_group: null, expected: { items: 2 }, found: { items: 1 } };
  like(t, source.findings.splice(0), [finding]);
});

/** Makes every partition of "orders" hold a send for every partition of "emails", and watches the forwarding calls. */
async function withManyPairs(t: ExecutionContext, settings: NewQueueSettings) {
  const { cluster, clock, client, run, store } = startVirtual(t);
  const { queue: emails } = await run(client.catalog.createQueue('emails', { partitions: 32, ...settings }));
  const { queue: orders } = await run(client.catalog.createQueue('orders', { partitions: 16 }));
  const keys = Array.from({ length: 1_000 }, (_, at) => `k${at}`);
  const keysOf = (queue: typeof emails) =>
    queue.partitions.map((_, index) => keys.find((key) => partitionOfKey(queue, key) === index) ?? '');
  await run(sendAll(client, 'orders', ...keysOf(orders).map((key) => message('order', { key }))));
  const receipts = receiptsOf(await run(receiveAll(client, 'orders', 16)));
  const calls = countSends(cluster);
  const sends = receipts.map(() => keysOf(emails).map((key) => toEmails('x'.repeat(100), { key })));
  await run(client.leases.ack('orders', receipts, { sends }));
  const waiting = () => [...store.state.values()].reduce((sum, each) => sum + waitingSendsOf(each).count, 0);
  return { clock, client, run, calls, waiting };
}

test('a full target partition gets one attempt a second, however many partitions wait for it', async (t) => {
  const { clock, calls, waiting } = await withManyPairs(t, { max_bytes: 32 * 200 });
  await clock.advance(3_000);
  const before = calls.count;
  await clock.advance(2_000);
  t.true(waiting() >= 14 * 32);
  t.true(calls.count - before <= 3 * 32, `there were ${calls.count - before} attempts`);
});

test('a node forwards a bounded number of batches at once, and stores each send once', async (t) => {
  const { clock, client, run, calls, waiting } = await withManyPairs(t, {});
  await clock.until('the sends are forwarded', () => waiting() === 0);
  t.true(calls.running_max <= 16, `${calls.running_max} calls ran at once`);
  like(t, await run(client.admin.stats('emails')), { sent: 16 * 32 });
});

for (const [requests, cause] of [
  ['one request', 'queue_not_found'],
  ['two requests', 'queue_not_found'],
  ['two requests', 'store_full'],
] as const) {
  test(`the sends of a key keep their order if the first of two acks in ${requests} gets ${cause}`, async (t) => {
    const { client, run, source, ack, untilForwarded } = await withTwoStores(t);
    await run(sendAll(client, 'orders', message('1', { key: 'k' }), message('2', { key: 'k' })));
    const receipts = receiptsOf(await run(receiveAll(client, 'orders', 2, { per_key: 2 })));
    const sends = [[toEmails('first'), { queue: 'audit', message: message('note') }], [toEmails('second')]];
    const createAudit = () => run(client.catalog.createQueue('audit'));
    if (cause === 'store_full') await createAudit();
    if (cause === 'store_full') source.reserve_bytes = 1_000_000;
    const answers = await (requests === 'one request'
      ? ack(sends, receipts)
      : ack(sends.slice(0, 1), receipts.slice(0, 1)));
    source.reserve_bytes = null;
    t.deepEqual(answers, requests === 'one request' ? [cause, 'queue_full'] : [cause]);
    const [error] = await run(client.leases.ack('orders', receipts.slice(1), { sends: sends.slice(1) }));
    t.regex(error?.message ?? '', /^the ack of an earlier message of this key was refused/);
    await createAudit();
    t.deepEqual(await ack(sends, receipts), ['ok', 'ok']);
    await untilForwarded();
    t.deepEqual(bodiesOf(await run(receiveAll(client, 'emails', 2))), ['first', 'second']);
  });
}
