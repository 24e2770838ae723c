import test from 'ava';
import { until } from '../../support/waiting.js';
import { all, newName, open, range, readyBodies, SETTINGS, sharedServer } from './fixture.js';

const url = await sharedServer();

test('creates, lists, updates and deletes a queue', async (t) => {
  const client = await open(t, url);
  const settings = { partitions: 2, maxAttempts: 3, ratePerS: 50, tags: { cost_center: 'a', ownedBy: 'b' } };
  const queue = await client.createQueue(newName(), settings);
  await client.createQueue(queue.name, settings);
  await t.throwsAsync(client.createQueue(queue.name, { maxAttempts: 4 }), { code: 'queue_exists' });
  t.like(await queue.update({ ratePerS: null }), { ...settings, ratePerS: null });
  const listed = (await client.listQueues()).find(({ name }) => name === queue.name);
  t.like(listed, { sent: 0, groups: [{ name: 'default', inFlight: 0, maxAttempts: 3 }] });
  t.true(listed?.createdAt instanceof Date);
  await queue.delete();
  await t.throwsAsync(queue.send(1), { code: 'queue_not_found' });
});

test('refuses a name that a URL would resolve to another resource', async (t) => {
  const client = await open(t, url);
  for (const name of ['', '.', '..', 'a/b', 'a?b']) {
    t.throws(() => client.queue(name), { code: 'invalid_argument' });
    t.throws(() => client.queue('any').group(name), { code: 'invalid_argument' });
    await t.throwsAsync(client.queue('any').cancel(name), { code: 'invalid_argument' });
  }
});

test('creates, pauses, purges, replays and deletes a group', async (t) => {
  const queue = await (await open(t, url)).createQueue(newName(), SETTINGS);
  await queue.sendBatch(range(150).map((body) => ({ body })));
  const audit = queue.group('audit');
  t.like(await audit.create({ maxAttempts: 9 }), { name: 'audit', maxAttempts: 9, ready: 150 });
  await audit.pause();
  t.deepEqual(await queue.receive({ group: 'audit' }), []);
  await audit.resume();
  t.like(await queue.receive({ group: 'audit' }), [{ body: 0 }]);
  t.deepEqual([await audit.purge(), await audit.replay(0)], [150, 150]);
  await audit.delete();
  await t.throwsAsync(audit.info(), { code: 'group_not_found' });
  t.deepEqual(await readyBodies(queue), range(150));
});

test('lists, redrives and drops dead letters', async (t) => {
  const queue = await (await open(t, url)).createQueue(newName(), SETTINGS);
  await queue.sendBatch(range(3).map((body) => ({ body })));
  for (const message of await queue.receive({ max: 3 })) await message.nack({ dead: true, reason: 'broken' });
  const [first] = await all(queue.deadLetters());
  t.like(first, { body: 0, group: 'default', state: 'dead', attempts: 1, reason: 'broken' });
  t.is(await queue.redriveDeadLetters({ ids: [first?.id ?? ''] }), 1);
  t.is(await queue.dropDeadLetters({ all: true }), 2);
  t.deepEqual(await readyBodies(queue), [0]);
});

test('a message in a dead-letter queue names its origin', async (t) => {
  const client = await open(t, url);
  const failed = await client.createQueue(newName());
  const queue = await client.createQueue(newName(), { deadLetterQueue: failed.name, ...SETTINGS });
  const { id } = await queue.send(1);
  await (await queue.receive())[0]?.nack({ dead: true, reason: 'broken' });
  await until('the message has moved', async () => (await readyBodies(failed)).length === 1);
  t.like((await failed.receive())[0]?.origin, { queue: queue.name, id, reason: 'broken', attempts: 1 });
});
