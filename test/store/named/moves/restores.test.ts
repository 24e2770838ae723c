/** Backups during a move, and stores that go back to a time before it. */
import test from 'ava';
import { commandsIn } from '../../../../src/ts/paxos/driver/recovery.js';
import { TwoCutMachine } from '../../../../src/ts/store/backup/two_cuts.js';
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

test('a restored store serves the partitions that have not moved, also under a catalog at level 3', async (t) => {
  for (const level of [3, 4]) {
    const { first, source, send, backUp, drain } = await startMoves(t);
    await send('a');
    first.log.level = level;
    backUp(source)();
    t.deepEqual(await drain(), ['a']);
  }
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
  t.like(catalog().get('newer'), { state: 0, partitions: [{ store_id: 3 }], moved: [{ store_id: 3 }] });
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
  const check = await run(admin.moves.holdSwitches());
  await clock.advance(7_000);
  await run(check());
  t.is(source.state.serving().length, 1);
  first.restart();
  await ended();
  await assertRefused(t, run(check()), 'unavailable', /switching/);
  await stopAt('activate', [2]);
  await assertRefused(t, run(admin.moves.holdSwitches()), 'unavailable', /switching/);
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
