/** Large backlogs, priorities and tenants on real nodes. */
import test, { type ExecutionContext } from 'ava';
import type { ServeClusterOptions } from '../../../../harness/serve_cluster.js';
import { connect, type MessageOptions, type Queue } from '../../../../src/ts/index.js';
import { like } from '../../../support/like.js';
import { startCluster } from '../../../support/processes.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';

const BATCH = 1_000;
const HOUR_MS = 3_600_000;
/** Both are multiples of `4 * BATCH`, and exceed the 200,000 messages that a group may have in flight. */
const [BACKLOG, BLOCKED] = IS_SOAK ? [1_000_000, 300_000] : [220_000, 204_000];

async function start(t: ExecutionContext, options: ServeClusterOptions) {
  t.timeout(10 * TEST_TIMEOUT_MS);
  const cluster = await startCluster(t, options);
  const client = await connect(cluster.urls, { timeoutMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close());
  return { cluster, client };
}

async function fill(queue: Queue, count: number, options: MessageOptions): Promise<void> {
  const batch = Array.from({ length: 4 * BATCH }, () => ({ body: 0, ...options }));
  for (let sent = 0; sent < count; sent += batch.length) await queue.sendBatch(batch);
}

test.serial(
  `an urgent message, a small tenant and another key each pass ${BACKLOG} messages, also after a crash`,
  async (t) => {
    const { cluster, client } = await start(t, { args: ['--memory', '1GiB'] });
    const queue = await client.createQueue('jobs', { leaseMs: HOUR_MS, groups: ['default', 'audit'] });
    await fill(queue, BACKLOG, { tenant: 'large' });
    await fill(queue, BLOCKED, { tenant: 'small', key: 'blocked', priority: 8 });
    like(t, await queue.receive({ max: 2 }), [{ key: 'blocked' }, { tenant: 'large' }]);
    for (const round of ['before', 'after']) {
      await queue.send(`urgent ${round}`, { tenant: 'large', priority: 9 });
      like(t, await queue.receive({ max: 1 }), [{ body: `urgent ${round}` }]);
      await queue.send(`other key ${round}`, { tenant: 'small', key: round });
      like(t, await queue.receive({ max: 1 }), [{ body: `other key ${round}` }]);
      await cluster.node(0).kill();
      await cluster.node(0).start().ready();
    }
    const group = queue.group('default');
    t.deepEqual(
      (await group.tenants()).map(({ name, ready }) => [name, ready]),
      [
        ['large', BACKLOG - 1],
        ['small', BLOCKED - 1],
      ],
    );
    t.is(await group.purge({ tenant: 'large' }), BACKLOG + 2);
    like(
      t,
      [await group.info(), await queue.group('audit').info()],
      [{ ready: BLOCKED - 1, inFlight: 3 }, { ready: BACKLOG + BLOCKED + 4 }],
    );
  },
);

test.serial("a tenant's concurrency holds across workers while each node is killed in turn", async (t) => {
  const { cluster, client } = await start(t, { nodes: 3 });
  const [tenants, per_tenant, limit] = [['a', 'b', 'c'], 300, 3];
  const queue = await client.createQueue<number>('jobs', { leaseMs: HOUR_MS, partitions: 2, tenantConcurrency: limit });
  const running = new Map<string | undefined, number>();
  const attempts: number[] = [];
  let most = 0;
  for (let worker = 0; worker < 3; worker += 1) {
    queue.work(
      async ({ tenant, attempt }) => {
        running.set(tenant, (running.get(tenant) ?? 0) + 1);
        most = Math.max(most, running.get(tenant) ?? 0);
        await queue.info().catch(() => undefined);
        running.set(tenant, (running.get(tenant) ?? 0) - 1);
        attempts.push(attempt);
      },
      { concurrency: 8 },
    );
  }
  for (const [round, node] of cluster.nodes.entries()) {
    await queue.sendBatch(
      tenants.flatMap((tenant) => Array.from({ length: per_tenant / 3 }, (_, body) => ({ body, tenant }))),
    );
    await until('some messages are handled', () => attempts.length >= round * per_tenant + 30);
    await node.kill();
    await until('the round is handled', () => attempts.length >= (round + 1) * per_tenant);
    await node.start().ready();
  }
  t.is(most, limit);
  t.deepEqual([attempts.length, new Set(attempts)], [tenants.length * per_tenant, new Set([1])]);
});
