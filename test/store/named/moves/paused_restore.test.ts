/** A restore of one store that pauses its pushes and schedules. */
import test, { type ExecutionContext } from 'ava';
import { RestorePause } from '../../../../src/ts/store/host/backup/pause.js';
import { definitionOf } from '../schedules/fixture.js';
import { startMoves } from './fixture.js';

const PUSH = { url: 'http://127.0.0.1:1/', concurrency: 1, timeout_ms: 1_000 };
const SECRET = `whsec_${'A'.repeat(32)}`;

/** The queue "jobs" is in store 2. Of its groups, "hook" and "idle" push, and "idle" is paused. */
async function startPushing(t: ExecutionContext) {
  const world = await startMoves(t, { groups: ['default', 'hook', 'idle'] });
  const { run, client, catalog, source } = world;
  for (const group of ['hook', 'idle'])
    await run(client.catalog.setPush({ queue: 'jobs', group, push: PUSH, random_secret: SECRET }));
  await run(client.catalog.setPaused('jobs', 'idle', true));
  const pausedIn = (groups: readonly { name: string; paused: boolean }[] = []) =>
    groups.filter(({ paused }) => paused).map(({ name }) => name);
  const paused = () => ({
    catalog: pausedIn(catalog().get('jobs')?.groups),
    partition: pausedIn(source.partition('jobs').queue.groups),
  });
  return { paused, pause: new RestorePause(), ...world };
}

test('a restored catalog pauses the pushing groups in the other stores too', async (t) => {
  const { first, backUp, clock, pause, paused } = await startPushing(t);
  backUp(first)(pause);
  await clock.advance(3_000);
  t.deepEqual(paused(), { catalog: ['hook', 'idle'], partition: ['hook', 'idle'] });
  t.deepEqual(pause.list.pushes, [{ queue: 'jobs', name: 'hook' }]);
});

test('a restored partition serves only after the running catalog has paused its pushing groups', async (t) => {
  const { first, source, backUp, clock, pause, paused, send } = await startPushing(t);
  first.log.refuse('catalog');
  backUp(source)(pause);
  await clock.advance(10_000);
  t.deepEqual(source.state.serving(), []);
  first.log.refuse(null);
  await send('a');
  t.deepEqual(paused(), { catalog: ['hook', 'idle'], partition: ['hook', 'idle'] });
  t.deepEqual(pause.list.pushes, [{ queue: 'jobs', name: 'hook' }]);
});

test('a later restore without a pause leaves a resumed group running', async (t) => {
  const { source, backUp, run, client, pause, paused, send } = await startPushing(t);
  backUp(source)(pause);
  await send('a');
  await run(client.catalog.setPaused('jobs', 'hook', false));
  backUp(source)();
  await send('b');
  t.deepEqual(paused().catalog, ['idle']);
});

test('a restored schedule sends nothing until it is resumed, and one that was paused is not listed', async (t) => {
  const { source, backUp, run, client, clock, drain } = await startMoves(t);
  for (const name of ['running', 'stopped']) await run(client.schedules.put('jobs', name, definitionOf(name)));
  await run(client.schedules.setPaused('jobs', 'stopped', true));
  const pause = new RestorePause();
  backUp(source)(pause);
  await clock.advance(5_000);
  t.deepEqual(await drain(), []);
  t.deepEqual(pause.list.schedules, [{ queue: 'jobs', name: 'running' }]);
  await run(client.schedules.setPaused('jobs', 'running', false));
  await clock.advance(2_000);
  t.notDeepEqual(await drain(), []);
});

test('a restored partition has the catalog pause the groups that push only since the backup', async (t) => {
  const { source, backUp, run, client, clock, pause, paused } = await startPushing(t);
  await run(client.catalog.setPaused('jobs', 'hook', true));
  const restore = backUp(source);
  await run(client.catalog.setPaused('jobs', 'hook', false));
  await run(client.catalog.putGroup('jobs', 'later'));
  await run(client.catalog.setPush({ queue: 'jobs', group: 'later', push: PUSH, random_secret: SECRET }));
  restore(pause);
  await clock.advance(10_000);
  t.deepEqual(paused(), { catalog: ['hook', 'idle', 'later'], partition: ['hook', 'idle', 'later'] });
  t.is(source.state.serving().length, 1);
});

test('a restored partition serves with the pause that the catalog could not install before', async (t) => {
  const { source, backUp, run, client, pause, paused, send } = await startPushing(t);
  const restore = backUp(source);
  source.is_reachable = false;
  await run(client.catalog.setPaused('jobs', 'hook', true, { timeout_ms: 100 }).catch(() => undefined));
  restore(pause);
  source.is_reachable = true;
  await send('a');
  t.deepEqual(paused().partition, ['hook', 'idle']);
});
