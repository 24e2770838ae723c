/** The tagged sections of a partition's snapshot. */
import test, { type ExecutionContext } from 'ava';
import {
  decodePartitionSections,
  encodePartitionSections,
} from '../../../../../src/ts/store/host/partitions/partition_sections.js';
import { encodeSections } from '../../../../../src/ts/store/shared/sections.js';
import { like } from '../../../../support/like.js';
import { startMoves } from '../../moves/fixture.js';

/** The queue has two messages from before it got `stable_keys`, and one from afterwards. */
async function startSwitched(t: ExecutionContext) {
  const world = await startMoves(t, {}, 8);
  const { client, run, send } = world;
  await send('a', 'b');
  await run(client.catalog.updateQueue('jobs', { stable_keys: true }));
  await send('c');
  return world;
}

test('a partition that uses no feature of level 8 has no sections', async (t) => {
  const { source, send } = await startMoves(t, {}, 8);
  await send('a');
  t.deepEqual(encodePartitionSections(source.partition('jobs')), []);
});

test('the first id with stable keys outlasts other changes, a restart and a move', async (t) => {
  const { client, run, source, target, move } = await startSwitched(t);
  await run(client.catalog.updateQueue('jobs', { max_attempts: 3 }));
  source.checkpoint();
  source.restart();
  await move();
  const partition = target.partition('jobs');
  t.deepEqual(
    [1, 2, 3].map((id) => partition.hasStableKeys(id)),
    [false, false, true],
  );
});

test('stable_keys cannot be turned off', async (t) => {
  const { client, run } = await startSwitched(t);
  const error = await t.throwsAsync(run(client.catalog.updateQueue('jobs', { stable_keys: false })));
  like(t, error, { reason: 'invalid_argument', field: 'stable_keys' });
});

test('a section of a later release is refused, and so is one with trailing bytes', async (t) => {
  const partition = (await startSwitched(t)).source.partition('jobs');
  const decode = (tag: string, bytes: number) => () =>
    decodePartitionSections(partition, encodeSections(new Map([[tag, new Uint8Array(bytes)]])));
  t.throws(decode('from_the_future', 8), { code: 'LOG_FORMAT' });
  t.throws(decode('first_stable_id', 9), { code: 'LOG_CORRUPT' });
});
