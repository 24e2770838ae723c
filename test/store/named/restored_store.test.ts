/** One store goes back to a backup, while the others keep what they have got since. */
import test, { type ExecutionContext } from 'ava';
import { RestorePause } from '../../../src/ts/store/host/backup/pause.js';
import { like } from '../../support/like.js';
import { bodiesOf, receiptsOf } from './fixture.js';
import { startMoves } from './moves/fixture.js';
import { assertRefused } from './shared_store.js';

/** Long enough for a comparison that waits for a silent store, and for the installations after it. */
const SETTLE_MS = 15_000;

/** The queue "jobs" is in store 2, and "failed" in store 3. */
async function withDeadLetter(t: ExecutionContext) {
  const world = await startMoves(t);
  const { client, run, clock, send, receive } = world;
  await run(client.catalog.createQueue('failed', { stores: [3] }));
  const reject = async (body: string) => {
    await send(body);
    await run(client.leases.nack('jobs', receiptsOf(await receive()), { dead: true, reason: 'declined' }));
  };
  await reject('a');
  return {
    ...world,
    /** Redrives "a", and forwards a later dead letter, so that the target has seen a higher number. */
    async overtake() {
      await run(client.admin.redrive('jobs', 'default', { all: true }));
      await receive();
      await run(client.catalog.updateQueue('jobs', { dead_letter_queue: 'failed' }));
      await reject('b');
      await clock.advance(2_000);
    },
    failed: () => run(client.receive('failed', { max: 10 })),
  };
}

test('a restored dead letter reaches a dead-letter queue that has stored a later one', async (t) => {
  const { clock, source, overtake, failed } = await withDeadLetter(t);
  const restore = source.backUp();
  await overtake();
  restore();
  await clock.advance(SETTLE_MS);
  const messages = await failed();
  t.deepEqual(bodiesOf(messages), ['b', 'a']);
  like(t, messages[1], { origin: { reason: 'declined', attempts: 1 } });
});

for (const [level, is_renumbered] of [
  [4, false],
  [5, true],
] as const) {
  test(`an older copy that replaces a lost one ${is_renumbered ? 'renumbers' : 'keeps'} its dead letters at level ${level}`, async (t) => {
    const { run, source } = await withDeadLetter(t);
    const { queue, queue_id, end_position, groups } = source.partition('jobs');
    source.writeOldCommands(level);
    source.state.level = level;
    const { context } = source.queues;
    await run(context.apply({ queue_uid: queue.queue_uid, queue_id }, 'move', { step: 'confirm', epoch: 9 }));
    t.is((groups.get(1)?.dead.first?.position ?? 0) > end_position, is_renumbered);
  });
}

test('a restored message returns from a dead-letter queue although a later one has returned', async (t) => {
  const { client, clock, run, source, target, drain } = await withDeadLetter(t);
  await run(client.catalog.updateQueue('jobs', { dead_letter_queue: 'failed' }));
  await clock.advance(2_000);
  const holder = target.partition('failed');
  const { queue_uid } = holder.queue;
  source.is_reachable = false;
  await run(target.queues.context.apply({ queue_uid, queue_id: holder.queue_id }, 'returns', { take: [1] }));
  const restore = target.backUp();
  source.partition('jobs').sources.set(`return/${queue_uid}/0`, holder.end_position);
  source.state.state_bytes = source.partition('jobs').state_bytes;
  restore();
  source.is_reachable = true;
  await clock.advance(SETTLE_MS);
  t.deepEqual(await drain(), ['a']);
});

test('a restored partition gets the present settings before it serves', async (t) => {
  const { client, clock, run, source, send, drain } = await startMoves(t, { retention_ms: 5_000 });
  await send('a');
  const restore = source.backUp();
  await run(client.catalog.updateQueue('jobs', { retention_ms: 0 }));
  await clock.advance(6_000);
  restore();
  await clock.advance(SETTLE_MS);
  t.deepEqual(await drain(), ['a']);
});

/** After the backup, the queue "jobs" in store 2 loses its `retention_ms`, and "v2" replaces its group. */
async function withOlderCatalog(t: ExecutionContext) {
  const world = await startMoves(t, { retention_ms: 5_000, history_ms: 0, groups: ['v1'] });
  const { cluster, client, clock, run, first, send } = world;
  const restore = first.backUp();
  await run(client.catalog.updateQueue('jobs', { retention_ms: 0 }));
  await run(client.catalog.putGroup('jobs', 'v2'));
  await run(client.catalog.deleteGroup('jobs', 'v1'));
  await send('a');
  return {
    ...world,
    restore,
    /** Makes a change that installs the whole entry, and receives from "v2". */
    async backlog() {
      await run(client.catalog.updateQueue('jobs', { max_attempts: 7 }));
      await clock.advance(SETTLE_MS);
      return bodiesOf(await run(cluster.connect().receive('jobs', { group: 'v2' })));
    },
  };
}

for (const rejoins of [true, false]) {
  const deployment = rejoins ? 'that rejoins' : 'from files';
  test(`a restored catalog ${deployment} keeps the later settings and groups of another store`, async (t) => {
    const { restore, backlog, catalog, source } = await withOlderCatalog(t);
    restore(undefined, rejoins);
    t.deepEqual(await backlog(), ['a']);
    t.is(source.partition('jobs').groups.size, 1);
    t.is(catalog().moves.restored_versions.size, 0);
  });
}

test('the later groups of another store win over those of a restored partition of the same queue', async (t) => {
  const { client, clock, run, first, source } = await startMoves(t, { partitions: 2, stores: [1, 2], groups: ['v1'] });
  const restore = first.backUp();
  await clock.advance(1);
  await run(client.catalog.putGroup('jobs', 'v2'));
  restore();
  await clock.advance(SETTLE_MS);
  for (const store of [first, source]) like(t, store.partition('jobs').queue.groups, [{ name: 'v1' }, { name: 'v2' }]);
});

test('an unfinished change in a restored catalog does not replace the later groups of a partition', async (t) => {
  const { client, clock, run, first, source, target, send, receive } = await startMoves(t, { history_ms: 0 });
  source.is_reachable = false;
  await run(client.catalog.setPaused('jobs', 'default', true, { timeout_ms: 100 }).catch(() => undefined));
  const restore = first.backUp();
  source.is_reachable = true;
  await run(client.catalog.putGroup('jobs', 'later'));
  await send('a');
  target.is_reachable = false;
  restore();
  // Confirming a queue with a paused group would install its entry.
  const confirming = run(client.catalog.createQueue('jobs', {}, { timeout_ms: 2_000 }));
  await t.throwsAsync(confirming, { message: /has not compared queue "jobs"/ });
  target.is_reachable = true;
  await clock.advance(SETTLE_MS);
  t.deepEqual(bodiesOf(await receive({ group: 'later' })), ['a']);
});

test('a restored queue does not change before its store has answered, even after a confirmation', async (t) => {
  const { client, clock, run, first, source, catalog, restore, backlog } = await withOlderCatalog(t);
  source.is_reachable = false;
  restore();
  await run(first.queues.reconciler.confirm());
  first.restart();
  await clock.advance(SETTLE_MS);
  await assertRefused(t, run(client.catalog.putGroup('jobs', 'v3', {}, { timeout_ms: 2_000 })), 'unavailable');
  t.is(catalog().get('jobs')?.groups.length, 1);
  source.is_reachable = true;
  t.deepEqual(await backlog(), ['a']);
});

test('a silent store does not hold up the restored queues of other stores', async (t) => {
  const { target, restore, backlog } = await withOlderCatalog(t);
  target.is_reachable = false;
  restore(undefined, false);
  t.deepEqual(await backlog(), ['a']);
});

test('a restored queue whose store is silent can be confirmed and deleted', async (t) => {
  const { cluster, client, clock, run, first, source, catalog, send } = await startMoves(t);
  await send('a');
  source.is_reachable = false;
  const updating = client.catalog.updateQueue('jobs', { max_attempts: 7 }, { timeout_ms: 100 }).catch(() => undefined);
  await run(updating);
  first.backUp()();
  t.false((await run(client.catalog.createQueue('jobs'))).created);
  cluster.removeStore(source);
  await run(client.catalog.deleteQueue('jobs'));
  await clock.advance(1_000);
  t.is(catalog().moves.restored_versions.size, 0);
});

test('a group of a restored catalog pushes only to the URL that it had last, and stays paused', async (t) => {
  const { client, clock, run, first, source, catalog, send } = await startMoves(t, { groups: ['same', 'changed'] });
  const setPush = (group: string, url: string) => {
    const push = { url, concurrency: 1, timeout_ms: 1_000 };
    return run(client.catalog.setPush({ queue: 'jobs', group, push, random_secret: `whsec_${'A'.repeat(32)}` }));
  };
  for (const group of ['same', 'changed']) await setPush(group, 'https://old.example/');
  const restore = first.backUp();
  await setPush('changed', 'https://new.example/');
  await run(client.catalog.putGroup('jobs', 'later'));
  await send('a');
  restore(new RestorePause());
  await clock.advance(SETTLE_MS);
  const [same, changed] = catalog().get('jobs')?.groups ?? [];
  like(t, same, { paused: true, push: { credentials: { secret: `whsec_${'A'.repeat(32)}` } } });
  like(t, changed, { paused: false, push: undefined });
  t.is(source.partition('jobs').group(3).backlog_count, 1);
});
