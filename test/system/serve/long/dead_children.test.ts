/** A parent waits for a dead child on real nodes. */
import test from 'ava';
import { connect, NonRetryableError } from '../../../../src/ts/client.js';
import { untilIdle } from '../../../../src/ts/testing.js';
import { range } from '../../../sdk/client/fixture.js';
import { like } from '../../../support/like.js';
import { startCluster } from '../../../support/processes.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';

const [CHILDREN, BROKEN] = [1_000, 100];
const PATIENT = { timeoutMs: TEST_TIMEOUT_MS };

test('one redrive of one child in 1,000 completes its parent, after each of three nodes was killed', async (t) => {
  t.timeout(4 * TEST_TIMEOUT_MS);
  const { nodes, urls } = await startCluster(t, { nodes: 3 });
  const client = await connect(urls, PATIENT);
  t.teardown(() => client.close({ timeoutMs: 0 }));
  const settings = { leaseMs: 3_000, maxAttempts: 0, keepResults: true };
  const orders = await client.createQueue('orders', settings);
  const parts = await client.createQueue<number>('parts', { partitions: 3, ...settings });
  const runs: number[] = [];
  let [is_broken, allowed] = [true, 0];
  parts.work(
    async ({ body }) => {
      const turn = runs.push(body);
      // Each kill finds children in flight.
      await until('the child may end', () => turn <= allowed);
      if (body === BROKEN && is_broken) throw new NonRetryableError('broken');
    },
    { concurrency: 20, onError: () => undefined },
  );
  orders.work(async ({ step }) => {
    await step.spawn(
      'parts',
      parts,
      range(CHILDREN).map((body) => ({ body })),
      { onDeadChild: 'wait' },
    );
    return step.join('all');
  });
  const { id } = await orders.send(1);
  for (const node of nodes) {
    allowed += 300;
    await until('more children have run', () => runs.length >= allowed - 100);
    await node.kill();
    await node.start().ready();
  }
  allowed = Number.POSITIVE_INFINITY;
  const status = async () => (await orders.get(id)).groups[0];
  await until(
    'the other children have ended',
    async () => (await status())?.children?.acknowledged === CHILDREN - 1,
    100,
  );
  await untilIdle(client, PATIENT);
  like(t, await status(), { waitingFor: 'children', deadChildren: 1, children: { failed: 0 } });
  t.is(new Set(runs.splice(0)).size, CHILDREN);
  is_broken = false;
  await parts.redriveDeadLetters({ all: true });
  like(t, await orders.result(id, PATIENT), { total: CHILDREN, acknowledged: CHILDREN, failed: 0 });
  await untilIdle(client, PATIENT);
  t.deepEqual(runs, [BROKEN]);
});
