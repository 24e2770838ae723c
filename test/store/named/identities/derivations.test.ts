/** The same piece of work has the same key after a redrive, a replay and a restore. */
import test from 'ava';
import * as identity from '../../../../src/ts/common/queue_api/identity.js';
import { identitiesOf } from '../../../../src/ts/store/features/identities/state/identities.js';
import { message } from '../fixture.js';
import { definitionOf } from '../schedules/fixture.js';
import { HOUR_MS } from '../shared_store.js';
import { type Job, type KeyStore, OTHER_ROW, ROW, startAtLevel8, startKeys, withHeaders } from './fixture.js';

const keysOf = ({ idempotency_key, work_id, inbox_id }: Job) => ({ idempotency_key, work_id, inbox_id });
const countKeys = (jobs: readonly Job[]) => new Set(jobs.map(({ idempotency_key }) => idempotency_key)).size;

/** Each function makes one message reach the queue "target". "source" has a message that stems from before the backup. */
const WAYS: Record<string, (keys: KeyStore) => Promise<unknown>> = {
  'an outbox row': ({ relay }) => relay('target', 'outbox-a', 1, withHeaders({ 'outbox-id': ROW })),
  'a relayed row without an outbox id': ({ relay }) => relay('target', 'outbox-a', 1, message('same')),
  'a follow-up of the inbox': ({ relay }) => relay('target', 'phxqueue-inbox-a', 1, message('same')),
  'a follow-up': async ({ take, ack }) => ack(await take('source'), 'target', message('same')),
  'a follow-up of continueAsNew': async (keys) => keys.continueAsNew(await keys.take('source'), 'target', message('a')),
  'a child': async ({ take, spawn }) => spawn(await take('source'), 'target', message('same')),
  'the copy of a dead letter': async ({ take, kill }) => kill(await take('source')),
};

for (const [work, arrive] of Object.entries(WAYS)) {
  for (const stable_keys of [true, false]) {
    if (!stable_keys && !/^a (follow-up|child)( of c|$)/.test(work)) continue;
    const from = stable_keys ? '' : ' from a queue without stable_keys';
    test(`${work}${from} gets a new id after a restore, and keeps its keys`, async (t) => {
      const keys = stable_keys ? startKeys(t) : startAtLevel8(t);
      await keys.create('target');
      await keys.create('source', { stable_keys, dead_letter_queue: 'target' });
      await keys.send('source', message('order'));
      const restore = keys.backUp();
      await arrive(keys);
      const first = await keys.take('target');
      restore();
      await arrive(keys);
      const second = await keys.take('target');
      t.not(second.message.id, first.message.id);
      t.deepEqual(keysOf(second), keysOf(first));
    });
  }
}

for (const [place, key] of [
  ['its own partition', 'nightly'],
  ['another partition', 'elsewhere'],
] as const) {
  test(`a scheduled run to ${place} keeps its key after a restore, and a manual one does not`, async (t) => {
    const { create, client, run, backUp, clock, takeAll } = startKeys(t);
    await create('jobs', { partitions: 16 });
    await run(
      client.schedules.put('jobs', 'nightly', definitionOf('nightly', { every_ms: HOUR_MS, message: { key } })),
    );
    const restore = backUp();
    const runBoth = async (): Promise<Job[]> => {
      await clock.advance(5_000);
      await run(client.schedules.run('jobs', 'nightly'));
      return takeAll('jobs');
    };
    await clock.advance(HOUR_MS);
    const first = await runBoth();
    restore();
    const second = await runBoth();
    t.deepEqual([first.length, second.length, countKeys([...first, ...second])], [2, 2, 3]);
    t.is(second[0]?.idempotency_key, first[0]?.idempotency_key);
  });
}

test('an outbox row keeps its key in a new source, and in a queue that was created again', async (t) => {
  const { create, relay, take, client, run } = startKeys(t);
  await create('jobs');
  await relay('jobs', 'outbox-a', 1, withHeaders({ 'outbox-id': ROW }));
  const first = await take('jobs');
  await run(client.catalog.deleteQueue('jobs'));
  await create('jobs');
  await relay('jobs', 'outbox-b', 7, withHeaders({ 'outbox-id': ROW }));
  t.deepEqual(keysOf(await take('jobs')), keysOf(first));
});

test("a direct send and a message of an application's source have their ids as their identities", async (t) => {
  const { create, send, relay, takeAll } = startKeys(t);
  await create('jobs');
  await send('jobs', message('plain'), withHeaders({ 'outbox-id': ROW }), message('forged', { work_id: 'mine' }));
  await relay('jobs', 'importer', 1, withHeaders({ 'outbox-id': ROW }));
  const jobs = await takeAll('jobs');
  t.is(jobs.length, 4);
  for (const { message, work_id, inbox_id } of jobs) t.deepEqual([work_id, inbox_id], [message.id, message.id]);
});

test('messages from before the setting, and rows that first had a plain key, get no identity', async (t) => {
  const { create, turnOn, relay, takeAll } = startAtLevel8(t);
  await create('jobs', { stable_keys: false });
  await relay('jobs', 'outbox-a', 1, withHeaders({ 'outbox-id': ROW }));
  await turnOn('jobs');
  await relay('jobs', 'outbox-a', 2, withHeaders({ 'outbox-id': OTHER_ROW }, { has_plain_key: true }));
  const jobs = await takeAll('jobs');
  t.deepEqual(
    jobs.map(({ work_id }) => work_id),
    [undefined, undefined],
  );
  for (const { message, idempotency_key } of jobs) t.is(idempotency_key, identity.messageKey(message.id, 'default', 0));
});

test('a replay sends children, follow-ups and dead letters with their keys, unless it has new_keys', async (t) => {
  const { create, send, take, takeAll, spawn, ack, kill, replay, clock } = startKeys(t);
  await create('target');
  await create('source', { groups: ['sending', 'failing'], dead_letter_queue: 'target' });
  await send('source', message('order'));
  const runAll = async (): Promise<Job[]> => {
    const sending = await take('source', 'sending');
    await spawn(sending, 'target', message('same'));
    await ack(sending, 'target', message('same'));
    await kill(await take('source', 'failing'));
    const jobs = await takeAll('target');
    // A replay sends a child again only after its parent knows of its end.
    for (const job of jobs) await ack(job);
    await clock.advance(300);
    return jobs;
  };
  const first = await runAll();
  for (const group of ['sending', 'failing']) await replay('source', group);
  const again = await runAll();
  for (const group of ['sending', 'failing']) await replay('source', group, true);
  const renewed = await runAll();
  t.deepEqual([again.length, countKeys([...first, ...again]), countKeys([...first, ...renewed])], [3, 3, 6]);
});

test('continueAsNew renews the key and the inbox id, but not the identity', async (t) => {
  const { create, send, take, continueAsNew } = startKeys(t);
  await create('jobs');
  await send('jobs', message('loop'));
  const first = await take('jobs');
  await continueAsNew(first);
  const second = await take('jobs');
  t.not(second.idempotency_key, first.idempotency_key);
  t.deepEqual([second.work_id, second.inbox_id], [first.work_id, `${first.inbox_id}~1`]);
});

test("children that are sent again after their queues have got the setting keep their claims' ids", async (t) => {
  const { create, turnOn, send, take, spawn, ack, replay } = startAtLevel8(t);
  for (const name of ['parents', 'children', 'grandchildren']) await create(name, { stable_keys: false });
  await send('parents', message('order'));
  const runAll = async (): Promise<Job[]> => {
    const parent = await take('parents');
    await spawn(parent, 'children', message('child'));
    const child = await take('children');
    await spawn(child, 'grandchildren', message('grandchild'));
    const jobs = [child, await take('grandchildren')];
    for (const job of [parent, ...jobs]) await ack(job);
    return jobs;
  };
  const claimed = (await runAll()).map(({ message }) => message.parent?.stable_id);
  for (const name of ['parents', 'children', 'grandchildren']) await turnOn(name);
  await replay('parents');
  t.deepEqual(
    (await runAll()).map(({ inbox_id }) => inbox_id),
    claimed,
  );
});

for (const history_ms of [HOUR_MS, 0]) {
  const original = history_ms === 0 ? 'after it has left the history' : 'while it is in the history';
  test(`a message that comes back ${original} has its key, and each death makes a new copy`, async (t) => {
    const { create, relay, take, kill, release, bringBack, clock, store } = startKeys(t);
    await create('failed');
    await create('jobs', { dead_letter_queue: 'failed', history_ms });
    await relay('jobs', 'outbox-a', 1, withHeaders({ 'outbox-id': ROW }));
    const runs: Job[] = [];
    const copies: Job[] = [];
    for (let deaths = 0; deaths < 3; deaths += 1) {
      const job = await take('jobs');
      await kill(job);
      await clock.advance(5_000);
      const copy = await take('failed');
      await release(copy);
      t.is(await bringBack('jobs'), 1);
      store.checkpoint();
      store.restart();
      runs.push(job);
      copies.push(copy);
    }
    t.deepEqual([countKeys(runs), countKeys(copies)], [1, 3]);
  });
}

test('the copies from a queue without the setting have their ids as identities, so two deaths differ', async (t) => {
  const { create, send, take, kill } = startAtLevel8(t);
  await create('failed');
  await create('jobs', { stable_keys: false, dead_letter_queue: 'failed' });
  await send('jobs', message('order'));
  await kill(await take('jobs'));
  const copy = await take('failed');
  t.is(copy.work_id, copy.message.id);
});

test('the count of redrives takes state only in a queue with the setting, and ends with its message', async (t) => {
  for (const stable_keys of [true, false]) {
    const { create, send, take, kill, ack, client, run, store, clock } = startAtLevel8(t);
    const { queue } = await create('jobs', { stable_keys, history_ms: 1_000 });
    const target = store.queues.connection.targetOf({ queue, index: 0, group_id: 1 });
    const countBytes = () =>
      identitiesOf(store.queues.context.partition(target).group(1))?.redrive_counts.state_bytes ?? 0;
    await send('jobs', message('acknowledged'));
    for (const end of ['ack', 'drop']) {
      await kill(await take('jobs'));
      await run(client.admin.redrive('jobs', 'default', { all: true }));
      t.is(countBytes() > 0, stable_keys);
      await (end === 'ack' ? ack : kill)(await take('jobs'));
      await clock.advance(10_000);
      t.is(countBytes() > 0, stable_keys && end === 'drop');
      await run(client.admin.drop('jobs', 'default', { all: true }));
      t.is(countBytes(), 0);
      await send('jobs', message('dropped'));
    }
  }
});

test('the formulas of stored identities never change', (t) => {
  const to = { cluster_id: 7, name: 'jobs' };
  const content = { body: Buffer.from('body'), key: 'k', tenant: 't', kind: 'order' };
  const sender = { root: 'root', group: 'billing' };
  t.deepEqual(
    [
      identity.outboxRowId(to, ROW, content),
      identity.sourceRowId(to, 'outbox-a', 3, content),
      identity.followUpId(to, sender, { cause: 'ack', continuations: 1, index: 2 }, content),
      identity.scheduleRunId(to, 'nightly', 1_800_000_000_000, content),
      identity.deadLetterCopyId(to, sender, 1, 'copy'),
      identity.childId(to, 'stable'),
      identity.renewed('root', 5),
    ],
    [
      '5dd48d90750d07cf79505fa476c3b990',
      'b05fa53abcb0b07e897cd3f6a3874cfe',
      '7297dad8ba24cc32a87eac9183d0ac86',
      'ee62ace0493de59445af114fc62fa28e',
      'd3520ca6e3d826cbc343f74243b67bd3',
      'a0f49832c07c160afb7725071514360d',
      'f6865f902960b5f53bd98becd5a4c904',
    ],
  );
});
