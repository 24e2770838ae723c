/**
 * A replay moves a consumer group's cursor back, so that acknowledged items that the store still retains (its history)
 * are delivered again.
 */
import test from 'ava';
import { clean, consume, QUEUE, replicated, STABLE_MASTERS, setUp, tool } from './replay_setup.js';

test.serial('a replay by cursor redelivers the items after the cursor and reports its progress', async (t) => {
  const setup = await setUp(t, STABLE_MASTERS);
  const { caller, cluster } = setup;
  for (let i = 0; i < 5; i += 1) await caller.add(QUEUE, ['a', 'b']);
  t.is((await consume(caller)).length, 10);
  await replicated(cluster);
  const lines = await tool(setup, { cursor: 4 });
  t.is(
    lines.filter((line) => line.endsWith('consumer group 1: rewound from cursor 10 to 4')).length,
    1,
    lines.join('\n'),
  );
  t.true((await tool(setup, {})).some((line) => line.endsWith('replay of 4 to 10: at cursor 4')));
  // A consumer that is unaware of the replay sends its old cursors.
  const { items } = await caller.get(QUEUE, 10n, 10n);
  t.deepEqual(
    items.map(({ cursor_id }) => cursor_id),
    [5n, 6n, 7n, 8n, 9n, 10n],
  );
  t.deepEqual(await consume(caller), [5n, 6n, 7n, 8n, 9n, 10n]);
  await replicated(cluster);
  t.true((await tool(setup, {})).some((line) => line.endsWith('replay of 4 to 10: done')));
  await clean(t, setup);
});
