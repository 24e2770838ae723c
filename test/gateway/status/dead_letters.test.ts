import test from 'ava';
import { STACK_HEADING } from '../../../src/ts/common/text/error_text.js';
import { like } from '../../support/like.js';
import { assertEventually } from '../../support/waiting.js';
import { shareGateway } from '../fixture.js';
import { newQueue, type TestQueue } from './fixture.js';

const api = shareGateway();

/** Sends a message for each error, and makes it a dead letter with that error. Returns the ids. */
async function fail(queue: TestQueue, errors: readonly string[], group = 'default'): Promise<string[]> {
  const ids: string[] = [];
  for (let at = 0; at < errors.length; at += 1_000) ids.push(...(await queue.send(...errors.slice(at, at + 1_000))));
  const messages = await queue.receive(errors.length, { group });
  for (const reason of new Set(errors)) {
    const failed = messages.filter(({ body }) => body === reason);
    await queue.settle('nack', failed, { dead: true, reason });
  }
  return ids;
}

async function count(queue: TestQueue, field: string, group = 'default'): Promise<number> {
  return (await queue.ok('GET', `groups/${group}`))[field];
}

test('dead letters are listed, redriven and dropped by the text of their error', async (t) => {
  const queue = await newQueue(api);
  const errors = [...new Array<string>(1_000).fill('card declined'), 'bank timeout', `bug${STACK_HEADING}at timeout`];
  const ids = await fail(queue, [...errors, 'another timeout', 'bank closed']);
  const first = await queue.ok('GET', 'dead-letters?reason=timeout');
  const second = await queue.ok('GET', `dead-letters?reason=timeout&after=${first.next}`);
  t.deepEqual(
    [...first.messages, ...second.messages].map(({ reason }) => reason),
    ['bank timeout', 'another timeout'],
  );
  t.deepEqual(await queue.ok('POST', 'dead-letters/drop', { reason: 'bank', ids: [ids[0], ids.at(-1)] }), { count: 1 });
  t.deepEqual(await queue.ok('POST', 'dead-letters/redrive', { reason: 'timeout' }), { count: 2 });
  t.deepEqual(
    (await queue.receive(2)).map(({ body }) => body),
    ['bank timeout', 'another timeout'],
  );
  t.deepEqual(await queue.ok('POST', 'dead-letters/drop', { all: true, reason: 'declined' }), { count: 1_000 });
  like(t, (await queue.ok('GET', 'dead-letters')).messages, [{ reason: 'bug', errors: [{ reason: errors.at(-1) }] }]);
  t.is((await queue.call('POST', 'dead-letters/drop', { reason: '' })).status, 400);
  like(t, await queue.status(ids[0]), {
    state: 'settled',
    outcome: 'dead_lettered',
    errors: [{ reason: 'card declined' }],
  });
});

test('a redrive takes each message back from the dead_letter_queue once, to the group in which it failed', async (t) => {
  const target = await newQueue(api, { partitions: 2 });
  const queue = await newQueue(api, { partitions: 3, groups: ['default', 'billing'], dead_letter_queue: target.name });
  const other = await newQueue(api, { dead_letter_queue: target.name });
  await fail(other, ['foreign']);
  const ids = await fail(queue, new Array<string>(600).fill('timeout'), 'billing');
  await assertEventually(t, async () => [await count(other, 'dead'), await count(queue, 'dead', 'billing')], [0, 0]);
  const replies = await Promise.all([1, 2, 3].map(() => queue.ok('POST', 'dead-letters/redrive', { all: true })));
  t.is(
    replies.reduce((sum, reply) => sum + reply.count, 0),
    600,
  );
  t.deepEqual([await count(queue, 'ready', 'billing'), await count(queue, 'ready')], [600, 600]);
  await assertEventually(t, () => count(target, 'ready'), 1);
  const returned = await queue.receive(600, { group: 'billing' });
  t.deepEqual(returned.map(({ id }) => id).sort(), ids.sort());
  like(t, returned[0], { attempt: 1, body: 'timeout', origin: undefined });
  await queue.ok('POST', 'ack', { acks: returned.map(({ receipt }) => ({ receipt, result: 'paid' })) });
  like(t, await queue.status(ids[0], 'billing'), {
    outcome: 'acknowledged',
    result: 'paid',
    errors: [{ reason: 'timeout' }],
  });
  t.deepEqual(await queue.ok('POST', 'dead-letters/redrive', { all: true }), { count: 0 });
});

test('a redrive leaves the copies that a group holds or has acknowledged, and those that do not match', async (t) => {
  const target = await newQueue(api, { groups: ['default', 'audit'] });
  const queue = await newQueue(api, { dead_letter_queue: target.name, history_ms: 0, max_bytes: 1_000 });
  const ids = await fail(queue, ['acknowledged', 'held', 'retrying', 'waiting', 'chosen']);
  const [acknowledged, , retrying = acknowledged] = await target.receive(3);
  await target.settle('ack', [acknowledged]);
  await target.settle('nack', [retrying]);
  await assertEventually(t, async () => (await queue.call('GET', `messages/${ids[4]}`)).status, 404);
  await queue.send('x'.repeat(980));
  await queue.receive();
  t.deepEqual(await queue.ok('POST', 'dead-letters/redrive', { ids: [ids[0], ids[1], ids[4]] }), { count: 1 });
  t.deepEqual(await queue.ok('POST', 'dead-letters/redrive', { reason: 'wait' }), { count: 1 });
  t.deepEqual(await queue.ok('POST', 'dead-letters/redrive', { all: true }), { count: 1 });
  like(t, await queue.receive(3), [{ id: ids[4], body: 'chosen' }, { id: ids[3] }, { id: ids[2] }]);
  t.is(await count(target, 'ready', 'audit'), 2);
  t.is((await queue.call('POST', 'dead-letters/redrive', { all: true, group: 'missing' })).status, 404);
});

test('a returned message keeps its key, priority, tenant and dedup_id, and can fail again', async (t) => {
  const target = await newQueue(api, { groups: [] });
  const queue = await newQueue(api, { dead_letter_queue: target.name });
  const fields = { key: 'k', priority: 9, tenant: 'acme', dedup_id: 'pay-1', headers: { a: 'b' } };
  const [id] = await queue.send(fields);
  for (const reason of ['first', 'second']) {
    const received = await queue.receive();
    like(t, received, [{ id, attempt: 1, ...fields }]);
    await queue.settle('nack', received, { dead: true, reason });
    t.deepEqual(await queue.ok('POST', 'dead-letters/redrive', { reason }), { count: 1 });
  }
  like(t, await queue.status(id), { state: 'ready', errors: [{ reason: 'first' }, { reason: 'second' }] });
});

test('the copy of a dead letter names its dedup_id, which comes back after the history has dropped the message', async (t) => {
  const target = await newQueue(api);
  const queue = await newQueue(api, { dead_letter_queue: target.name, history_ms: 0 });
  const [id] = await queue.send({ dedup_id: 'pay-1' });
  await queue.settle('nack', await queue.receive(), { dead: true });
  await assertEventually(t, async () => (await queue.call('GET', `messages/${id}`)).status, 404);
  like(t, (await target.ok('GET', 'messages')).messages, [{ dedup_id: undefined, origin: { id, dedup_id: 'pay-1' } }]);
  t.deepEqual(await queue.ok('POST', 'dead-letters/redrive', { all: true }), { count: 1 });
  like(t, await queue.receive(), [{ id, dedup_id: 'pay-1' }]);
});
