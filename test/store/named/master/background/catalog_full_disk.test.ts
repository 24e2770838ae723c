/** Changes the catalog while the disks are full, on a store in virtual time. */
import test from 'ava';
import { like } from '../../../../support/like.js';
import { startVirtual } from '../../../../support/virtual_store.js';
import { bodiesOf, message, receiveAll, sendAll } from '../../fixture.js';

test('on a full disk, changes of a queue are refused early, and the ways to free space still work', async (t) => {
  const { client, clock, store, run } = startVirtual(t);
  const { catalog } = client;
  await run(catalog.createQueue('jobs'));
  await run(catalog.putGroup('jobs', 'audit'));
  await run(sendAll(client, 'jobs', message('a'), message('b')));
  await run(catalog.setPaused('jobs', 'default', true));
  store.reserve_bytes = 0;
  /** Resolves to the reason of the first refusal. */
  const changeUntilRefused = async (change: (round: number) => Promise<unknown>) => {
    for (let round = 1; round <= 1_000; round += 1) {
      const reason = await run(change(round)).then(
        () => undefined,
        (error) => error.reason,
      );
      if (reason !== undefined) return reason;
    }
    return 'no refusal';
  };
  const update = (round: number) => catalog.updateQueue('jobs', { retention_ms: 3_600_000 + round });
  t.is(await changeUntilRefused(update), 'store_full');
  t.is(await changeUntilRefused((round) => catalog.createQueue(`queue-${round}`)), 'store_full');
  t.is(await changeUntilRefused((round) => catalog.putGroup('jobs', `group-${round}`)), 'store_full');
  // The abandoned first attempt could still delete a later queue, unless the repetition leaves a record.
  const deleteAgain = (round: number) => {
    const change = { id: `change-${round}`, began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: true };
    return catalog.deleteQueue('missing', { change });
  };
  t.is(await changeUntilRefused(deleteAgain), 'store_full');
  like(t, await t.throwsAsync(run(deleteAgain(0))), { outcome_unknown: true });

  await run(catalog.setPaused('jobs', 'default', false));
  t.deepEqual(bodiesOf(await run(receiveAll(client, 'jobs', 1))), ['a']);
  t.is(await run(client.admin.purge('jobs', 'default')), 2);
  await run(catalog.deleteGroup('jobs', 'audit'));
  await run(catalog.deleteQueue('jobs'));

  store.reserve_bytes = null;
  await run(catalog.createQueue('jobs'));
  store.reserve_bytes = 0;
  like(t, await run(update(1)), { settings: { retention_ms: 3_600_001 } });
});
