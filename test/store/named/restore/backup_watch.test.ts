/** What a store remembers of its continuous backup. */
import test, { type ExecutionContext } from 'ava';
import { MARK_RENEWAL_MS } from '../../../../src/ts/store/features/restores/master/backup_watch.js';
import { startVirtual } from '../../../support/virtual_store.js';

const HOUR_MS = 3_600_000;

function start(t: ExecutionContext) {
  const virtual = startVirtual(t);
  const { clock, store, client, run } = virtual;
  return {
    ...virtual,
    /** Reports a mark of the present time, and returns that time. */
    async report() {
      const at_ms = Math.floor(clock.wall_ms());
      store.queues.backup.note(at_ms);
      await run(client.restore.state());
      return at_ms;
    },
    lastMarkMs: () => store.queues.backup.read()?.at_ms ?? 0,
  };
}

for (const from of ['log', 'checkpoint']) {
  test(`a restart from the ${from} keeps the last mark, and its age grows`, async (t) => {
    const { clock, store, report } = start(t);
    t.is(store.queues.backup.read(), null);
    const at_ms = await report();
    if (from === 'checkpoint') store.checkpoint();
    clock.wall_offset_ms += HOUR_MS;
    store.restart();
    t.is(store.queues.backup.read()?.at_ms, at_ms);
    t.true((store.queues.backup.read()?.age_ms ?? 0) >= HOUR_MS);
  });
}

test('a follower costs one write in two minutes, and the status has its newest mark', async (t) => {
  const { clock, store, report, lastMarkMs } = start(t);
  await report();
  clock.wall_offset_ms += MARK_RENEWAL_MS / 2;
  t.is(await report(), lastMarkMs());
  t.is(store.log.chosen.length, 1);
  clock.wall_offset_ms += MARK_RENEWAL_MS;
  const at_ms = await report();
  t.is(store.log.chosen.length, 2);
  store.restart();
  t.is(lastMarkMs(), at_ms);
});

test('a retired backup stays forgotten through a restart, until a follower reports again', async (t) => {
  const { store, client, run, report, lastMarkMs } = start(t);
  await report();
  for (const _copy of [1, 2]) await run(client.restore.retireBackup());
  t.is(store.queues.backup.read(), null);
  store.checkpoint();
  store.restart();
  t.is(store.queues.backup.read(), null);
  const at_ms = await report();
  store.restart();
  t.is(lastMarkMs(), at_ms);
});

test('at feature level 8, a report writes nothing that release 0.8.0 could not read', async (t) => {
  const { store, client, run, report, lastMarkMs } = start(t);
  store.log.level = 8;
  t.is(await report(), lastMarkMs());
  await t.throwsAsync(run(client.restore.retireBackup()), { message: /needs feature level 9/ });
  t.is(store.log.chosen.length, 0);
});
