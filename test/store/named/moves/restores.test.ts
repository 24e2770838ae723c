/** Backups during a move, and stores that go back to a time before it. */
import test from 'ava';
import { commandsIn } from '../../../../src/ts/paxos/driver/recovery.js';
import { QueueSurvey } from '../../../../src/ts/restore/queue_survey.js';
import { TwoCutMachine } from '../../../../src/ts/store/host/backup/two_cuts.js';
import { like } from '../../../support/like.js';
import { message, sendAll } from '../fixture.js';
import { assertRefused } from '../shared_store.js';
import { startMoves } from './fixture.js';

test('a restored source serves nothing until the catalog answers, and then drops its old copy', async (t) => {
  const { first, source, send, backUp, move, receive, drain, copies, clock } = await startMoves(t);
  await send('a');
  const restore = backUp(source);
  await move();
  first.is_reachable = false;
  restore();
  await assertRefused(t, receive({ timeout_ms: 5_000 }), 'unavailable', /was restored/);
  first.is_reachable = true;
  await clock.advance(3_000);
  t.deepEqual([await drain(), copies()], [['a'], [0, 0, 1]]);
});

test('a restored store serves the partitions that have not moved', async (t) => {
  const { source, send, backUp, drain } = await startMoves(t);
  await send('a');
  backUp(source)();
  t.deepEqual(await drain(), ['a']);
});

test('a restored catalog confirms nothing until it has learnt the newer placements from all stores', async (t) => {
  const { cluster, run, first, target, send, backUp, move, drain, copies, clock } = await startMoves(t, {
    stores: [1],
  });
  await send('old');
  const restore = backUp(first);
  await move();
  await drain();
  await send('new');
  target.is_reachable = false;
  restore();
  await assertRefused(t, run(cluster.connect().receive('jobs', { timeout_ms: 20_000 })), 'unavailable', /was restored/);
  target.is_reachable = true;
  await clock.advance(10_000);
  t.deepEqual(copies(), [0, 0, 1]);
  await move([1]);
  t.deepEqual(await drain(), ['new']);
});

test('a restored catalog lists a queue that was created and moved after its backup', async (t) => {
  const { client, run, first, backUp, move, clock, catalog, copies } = await startMoves(t);
  const restore = backUp(first);
  await run(client.catalog.createQueue('newer', { stores: [2] }));
  await move([3], { queue: 'newer' });
  restore();
  await clock.advance(5_000);
  like(t, catalog().get('newer'), { state: 0, partitions: [{ store_id: 3 }], moved: [{ store_id: 3 }] });
  t.deepEqual(copies(), [0, 1, 1]);
});

test('a restored target says that the data is missing, and starts empty only if an operator accepts that', async (t) => {
  const { client, run, target, send, backUp, move, receive, drain, start } = await startMoves(t);
  const [old_id] = await send('a');
  const restore = backUp(target);
  await move();
  restore();
  await run(client.catalog.updateQueue('jobs', { max_attempts: 9 }));
  await assertRefused(t, receive({ timeout_ms: 5_000 }), 'unavailable', /is missing.*--accept-loss/);
  await assertRefused(t, start([2]), 'invalid_argument', /is missing/);
  await move([3], { accept_loss: true });
  t.notDeepEqual(await send('b'), [old_id]);
  await move([2], { accept_loss: true });
  t.deepEqual(await drain(), ['b']);
});

test('a restored source keeps its copy, and serves, if the target has lost the newer one', async (t) => {
  const { source, target, send, backUp, move, drain, copies } = await startMoves(t);
  await send('a');
  const restores = [backUp(source), backUp(target)];
  await move();
  await send('lost');
  for (const restore of restores) restore();
  t.deepEqual([await drain(), copies()], [['a'], [0, 1, 0]]);
});

for (const restored of [['first'], ['source'], ['target'], ['first', 'source', 'target']] as const) {
  test(`one whole copy is left if these stores are restored during a move: ${restored.join(', ')}`, async (t) => {
    for (const step of ['records', 'complete', 'activate', 'drop']) {
      for (const is_older of [true, false]) {
        const world = await startMoves(t);
        await world.send('a', 'b');
        const backUp = () => restored.map((name) => world.backUp(world[name]));
        const older = backUp();
        await world.stopAt(step);
        for (const restore of is_older ? older : backUp()) restore();
        // A restore outlasts the calls that are in progress.
        await world.clock.advance(6_000);
        world.unblock();
        await world.clock.advance(15_000);
        t.deepEqual(
          [world.copies().toSorted(), await world.drain()],
          [
            [0, 0, 1],
            ['a', 'b'],
          ],
          `${step} ${is_older}`,
        );
      }
    }
  });
}

test('a backup delays the freeze, waits for a switch, and notices a switch between its cuts', async (t) => {
  const { admin, run, first, send, start, stopAt, ended, clock, source } = await startMoves(t);
  await send(...Array(4).fill('x'.repeat(1_000)));
  await start([3], { bytes_per_s: 1_024 });
  const check = await run(admin.moves.pauseSwitches());
  await clock.advance(7_000);
  await run(check());
  t.is(source.state.serving().length, 1);
  first.restart();
  await ended();
  await assertRefused(t, run(check()), 'unavailable', /switching/);
  await stopAt('activate', [2]);
  await assertRefused(t, run(admin.moves.pauseSwitches()), 'unavailable', /switching/);
});

test('a backup keeps the sends to a partition that was frozen at its first cut', async (t) => {
  const { admin, run, source, send, stopAt } = await startMoves(t);
  await send('a');
  const id = await stopAt('state');
  const machine = new TwoCutMachine(1, source.log.appliedThrough(0));
  await run(admin.moves.cancel(id, false));
  await send('b');
  for (let instance = 1; instance <= source.log.appliedThrough(0); instance += 1) {
    machine.apply(0, instance, commandsIn(await source.log.value(0, instance)));
  }
  t.is(machine.features(0).partitions.serving()[0]?.messages.count, 2);
});

test('a complete target gets the changes that its restored source has accepted', async (t) => {
  const { client, run, first, source, target, backUp, stopAt, unblock, ended, clock } = await startMoves(t);
  const restore = backUp(source);
  await stopAt('complete');
  first.log.refuse('catalog');
  first.queues.stop();
  unblock();
  await clock.advance(1_000);
  restore();
  target.is_reachable = false;
  first.log.refuse(null);
  first.restart();
  await run(client.catalog.putGroup('jobs', 'audit'));
  target.is_reachable = true;
  await ended();
  await clock.advance(3_000);
  t.is(target.partition('jobs').groups.size, 2);
});

for (const count of [1, 2]) {
  test(`a restored catalog that knows ${count} of 3 stores serves no outdated copy, however long it waits`, async (t) => {
    const { cluster, run, first, send, backUp, move, drain, clock, copies } = await startMoves(t, { stores: [1] });
    const restore = backUp(first);
    await move();
    await send('new');
    first.known_stores = cluster.stores.slice(0, count);
    restore();
    await assertRefused(t, run(cluster.connect().receive('jobs')), 'unavailable', /was restored/);
    t.regex(first.queues.reconciler.problem(), /(no other store has answered|store 3 is newer).*stores confirm/);
    first.known_stores = null;
    await clock.advance(5_000);
    t.deepEqual([await drain(), copies()], [['new'], [0, 0, 1]]);
  });
}

test('an operator can confirm a restored catalog, which still follows the moves to each store that answers', async (t) => {
  const { admin, run, first, target, backUp, move, clock, copies } = await startMoves(t, {
    stores: [1],
    partitions: 3,
  });
  const restore = backUp(first);
  await move([1, 2, 3]);
  target.is_reachable = false;
  restore();
  await run(admin.moves.confirmStores());
  await clock.advance(3_000);
  t.deepEqual([first.state.serving().length, copies()], [2, [2, 1, 1]]);
  target.is_reachable = true;
  await clock.advance(10_000);
  t.deepEqual(copies(), [1, 1, 1]);
  t.is(first.lines.filter((line) => line.includes('dropped an outdated copy')).length, 2);
});

test('a frozen partition is not deleted because a restored catalog cannot list its queue', async (t) => {
  for (const is_empty of [true, false]) {
    const { first, source, send, stopAt, backUp, catalog, clock } = await startMoves(t);
    await send('a');
    await stopAt('state');
    // The backup is older than the first queue. The catalog may since have begun again under another id.
    catalog().apply({ based_on: catalog().version, queue: catalog().get('jobs'), remove: true, key_change: undefined });
    catalog().cluster_id = is_empty ? 0 : 7;
    backUp(first)();
    await clock.advance(10_000);
    t.is(source.state.count, 1);
  }
});

test('a client forgets a placement that restores have taken back', async (t) => {
  const { first, target, send, backUp, move, drain } = await startMoves(t, { stores: [1] });
  await send('a');
  const restores = [backUp(first), backUp(target)];
  await move();
  await send('lost');
  for (const restore of restores) restore();
  t.deepEqual(await drain(), ['a']);
});

test('a source that a restore has emptied never serves beside a complete target, whenever it is installed', async (t) => {
  const winners = new Set<number>();
  for (let delay_ms = 0; delay_ms < 16; delay_ms += 2) {
    const world = await startMoves(t);
    const { client, run, first, source, clock } = world;
    await run(client.catalog.deleteQueue('jobs'));
    const restore = world.backUp(source);
    await run(client.catalog.createQueue('jobs', { stores: [2] }));
    await world.stopAt('complete');
    first.log.refuse('catalog');
    first.queues.stop();
    world.unblock();
    await clock.advance(1_000);
    const { queue, queue_id } = source.partition('jobs');
    restore();
    first.log.refuse(null);
    first.restart();
    first.queues.moves.driver.sweep();
    await clock.advance(delay_ms);
    await run(source.queues.context.apply({ ...queue, queue_id }, 'install', { queue }).catch(() => null));
    await world.send('a');
    await world.ended();
    t.deepEqual(await world.drain(), ['a']);
    t.deepEqual(world.copies().toSorted(), [0, 0, 1]);
    winners.add(world.copies().indexOf(1));
  }
  t.is(winners.size, 2);
});

test('a partition that a restored catalog lists in a removed store can start empty, with new ids', async (t) => {
  const { cluster, first, source, send, backUp, move, start, drain, copies } = await startMoves(t);
  const old_ids = await send('lost');
  const restore = backUp(first);
  await move([1]);
  cluster.removeStore(source);
  restore();
  await assertRefused(t, start(), 'invalid_argument', /is missing/);
  await move([3], { accept_loss: true });
  t.notDeepEqual(await send('a'), old_ids);
  t.deepEqual([await drain(), copies()], [['a'], [0, 1]]);
});

test('a restored catalog brings back a queue that was moved and then deleted', async (t) => {
  for (const stores of [[3], [1, 3]]) {
    const { cluster, client, run, first, backUp, move, clock } = await startMoves(t, { partitions: 2 });
    await move(stores);
    const restore = backUp(first);
    await run(client.catalog.deleteQueue('jobs'));
    restore();
    await clock.advance(5_000);
    await run(sendAll(cluster.connect(), 'jobs', ...Array.from('abcdefgh', (key) => message('', { key }))));
    const counts = cluster.stores.flatMap(({ state }) => state.serving().map(({ messages }) => messages.count > 0));
    t.deepEqual(counts, [true, true]);
  }
});

test('a backup keeps the sends to a copy that was activated between its cuts', async (t) => {
  const { target, send, stopAt, unblock } = await startMoves(t);
  await stopAt('activate');
  const machine = new TwoCutMachine(1, target.log.appliedThrough(0));
  unblock();
  await send('a');
  for (let instance = 1; instance <= target.log.appliedThrough(0); instance += 1) {
    machine.apply(0, instance, commandsIn(await target.log.value(0, instance)));
  }
  t.is(machine.features(0).partitions.serving()[0]?.messages.count, 1);
});

test("a recovery that takes a queue's settings from an outdated copy keeps the catalog's placement", async (t) => {
  const { first, stopAt, catalog } = await startMoves(t, { stores: [1] });
  await stopAt('drop');
  const old = first.partition('jobs');
  old.configure({ ...old.queue, version: catalog().version + 1 });
  const survey = new QueueSurvey(1, 1);
  survey.add(first.machine.group(0));
  like(t, survey.catalogUpdates(), [{ queue: { partitions: [{ store_id: 3 }], moved: [{ store_id: 3 }] } }]);
});
