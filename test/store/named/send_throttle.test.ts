import test from 'ava';
import { encode } from '../../../src/ts/protocol/messages.js';
import { hasReason } from '../../../src/ts/protocol/queues/errors.js';
import { formatMessageId } from '../../../src/ts/protocol/queues/ids.js';
import { DEFAULT_PRIORITY } from '../../../src/ts/protocol/queues/limits.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { SEND_WORK_MAX, SendThrottle, workOf } from '../../../src/ts/store/delivery/send_throttle.js';
import { holdSends, startVirtual } from '../../support/virtual_store.js';
import { TOPIC_ID } from '../requests.js';
import { message, sendAll } from './fixture.js';

test('large sends to a queue with many groups are proposed one at a time, and another queue does not wait', async (t) => {
  const { client, store, run } = startVirtual(t);
  for (const name of ['wide', 'other']) await run(client.catalog.createQueue(name));
  for (let group = 1; group < 32; group += 1) await run(client.catalog.putGroup('wide', `group${group}`, {}));
  const sentTo = (name: string): number => store.partition(name).sent;
  const applied_before: number[] = [];
  store.log.intercept = (operation) => operation === 'send' && applied_before.push(sentTo('wide'));
  const batch = Array.from({ length: 500 }, () => message('m', { tenant: 'large' }));
  const sends = [1, 2, 3].map(() => sendAll(client, 'wide', ...batch));
  await run(Promise.all([...sends, sendAll(client, 'other', message('small'))]));
  t.deepEqual(applied_before, [0, 0, 500, 1_000]);
  t.deepEqual([sentTo('wide'), sentTo('other')], [1_500, 1]);
});

test('waiting queues take turns, and the sends of a queue keep their order', async (t) => {
  const throttle = new SendThrottle();
  const order: string[] = [];
  const send = async (queue_uid: number, name: string, work = SEND_WORK_MAX): Promise<void> => {
    await throttle.begin(queue_uid, work);
    order.push(name);
    throttle.end(queue_uid, work);
  };
  await Promise.all([send(1, 'a1'), send(1, 'a2'), send(1, 'a3'), send(1, 'a4', 1), send(2, 'b1'), send(3, 'c1', 1)]);
  t.deepEqual(order, ['a1', 'c1', 'a2', 'b1', 'a3', 'a4']);
});

test('a large send does not wait for the small sends of other queues', (t) => {
  const throttle = new SendThrottle();
  t.is(throttle.begin(1, 10), null);
  t.is(throttle.begin(2, 2 * SEND_WORK_MAX), null);
});

test('a message with a priority is as much work as one with a tenant, and more than a plain one', (t) => {
  const work = workOf([{ tenant: '', priority: 9 }], 1);
  t.is(work, workOf([{ tenant: 'acme', priority: DEFAULT_PRIORITY }], 1));
  t.true(work > workOf([{ tenant: '', priority: DEFAULT_PRIORITY }], 1));
});

test('a send starts at once if it fits, or if at most half of the limit is in use', (t) => {
  const startsAfter = (running: number, work: number): boolean => {
    const throttle = new SendThrottle();
    void throttle.begin(1, running);
    return throttle.begin(2, work) === null;
  };
  const half = SEND_WORK_MAX / 2;
  t.true(startsAfter(half + 1, half - 1));
  t.false(startsAfter(half + 1, half));
  t.true(startsAfter(half, SEND_WORK_MAX));
});

test('beside a busy queue, another one may have a small amount of work in progress', (t) => {
  const throttle = new SendThrottle();
  void throttle.begin(1, SEND_WORK_MAX);
  t.is(throttle.begin(2, 2_000), null);
  throttle.end(2, 2_000);
  t.is(throttle.begin(2, 2_000), null);
  t.not(throttle.begin(2, 1), null);
});

test('while a send waits, only the small sends of other queues overtake it', (t) => {
  const throttle = new SendThrottle();
  for (const queue_uid of [1, 2]) void throttle.begin(queue_uid, 0.6 * SEND_WORK_MAX);
  t.not(throttle.begin(2, 1), null);
  t.not(throttle.begin(3, 0.2 * SEND_WORK_MAX), null);
  t.is(throttle.begin(4, 1), null);
});

test('a queue with too many waiting sends is refused, and others are not', (t) => {
  const throttle = new SendThrottle();
  for (let count = 0; count <= 40; count += 1) void throttle.begin(1, SEND_WORK_MAX);
  t.true(
    hasReason(
      t.throws(() => throttle.begin(1, 1)),
      'overloaded',
    ),
  );
  t.notThrows(() => throttle.begin(2, SEND_WORK_MAX));
});

test('returns from a dead-letter queue wait for their turns like other sends', async (t) => {
  const { clock, client, store, run } = startVirtual(t);
  const { queue } = await run(client.catalog.createQueue('jobs'));
  const { queue_uid, cluster_id, partitions } = queue;
  const target = { topic_id: TOPIC_ID, ...partitions[0], queue_uid, cluster_id };
  const sequences = Array.from({ length: 1_000 }, (_, at) => at + 1);
  const held = holdSends(store);
  const returns = Array.from({ length: 20 }, async (_, batch) => {
    const messages = sequences.map((sequence) => {
      const id = formatMessageId(queue, { index: 0, id: batch * sequences.length + sequence });
      return { tenant: 'acme', origin: { id, group: 'default' } };
    });
    const body = encode('SendRequest', { target, source: `return/${batch}`, is_return: true, sequences, messages });
    return (await store.service.methods['Send']?.(body, { gone: false, onGone: () => () => undefined }))?.result;
  });
  await clock.advance(100);
  const work = sequences.length * workOf([{ tenant: 'acme', priority: 0 }], 1);
  t.is(held.count, Math.floor(SEND_WORK_MAX / work));
  held.release();
  t.deepEqual(new Set(await run(Promise.all(returns))), new Set([RetCode.OK]));
  t.is(store.partition('jobs').group(1).backlog_count, returns.length * sequences.length);
});
