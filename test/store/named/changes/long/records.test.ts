/** Exceeds the limit on the records of administrative requests, on a store in virtual time. */
import test from 'ava';
import { CHANGE_RECORDS_MAX } from '../../../../../src/ts/store/host/changes/records.js';
import { like } from '../../../../support/like.js';
import { start } from '../records_setup.js';

test.serial('beyond the limit of records, an old repetition is refused and new changes still work', async (t) => {
  const { client, clock, store, run } = await start(t);
  const change = { id: 'old', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
  await run(client.catalog.setPaused('jobs', 'default', true, { change }));
  await run(client.catalog.setPaused('jobs', 'default', false));
  for (let done = 0; done < CHANGE_RECORDS_MAX; done += 1_000) {
    await run(Promise.all(Array.from({ length: 1_000 }, () => client.admin.purge('jobs', 'default'))));
  }
  store.checkpoint();
  store.restart();
  t.is(store.machine.features(0).changes.count, CHANGE_RECORDS_MAX);
  const options = { change: { ...change, is_repeated: true }, timeout_ms: 100 };
  const repetition = run(client.catalog.setPaused('jobs', 'default', true, options));
  like(t, await t.throwsAsync(repetition, { message: /no longer remembers/ }), { outcome_unknown: true });
  like(t, await run(client.catalog.getQueue('jobs')), { groups: [{ paused: false }] });
  like(t, await run(client.catalog.setPaused('jobs', 'default', true)), { groups: [{ paused: true }] });
});
