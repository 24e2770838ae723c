/** How the workers of one or more gateways share the messages of a queue with several partitions. */
import test, { type ExecutionContext } from 'ava';
import { sleep } from '../../../../../src/ts/common/time/environment.js';
import { BurstAllotments } from '../../../../../src/ts/store/delivery/subscriptions/allotments.js';
import { startVirtual } from '../../../../support/virtual_store.js';

const SLOTS = 10;

/** Starts workers that always ask for `SLOTS` messages. `layout` has the number of workers at each gateway. */
async function startWorkers(t: ExecutionContext, layout: readonly number[]) {
  const { cluster, clock, client, run } = startVirtual(t, 1, 4);
  await run(client.catalog.createQueue('jobs', { partitions: 4 }));
  const gateways = layout.flatMap((count) => {
    const gateway = cluster.connect();
    return Array.from({ length: count }, () => gateway);
  });
  const deliveries = gateways.map((gateway, at) => {
    const worker = { name: `worker-${at}`, is_shared: false };
    const sizes: number[] = [];
    const work = async () => {
      for (let left = 1_000; left > 0; left -= 1) {
        sizes.push((await gateway.receive('jobs', { worker, max: SLOTS, wait_ms: 30_000, lease_ms: 600_000 })).length);
      }
    };
    void work();
    return sizes;
  });
  await run(sleep(clock, 1_000));
  let sent = 0;
  /** Resolves to the sizes of each worker's deliveries. */
  return async (count: number, has_keys: boolean) => {
    const messages = Array.from({ length: count }, () => ({
      body: Buffer.from('job'),
      key: has_keys ? `k${sent++}` : '',
    }));
    await run(client.send('jobs', messages));
    await run(sleep(clock, 1_000));
    return deliveries.map((sizes) => sizes.splice(0));
  };
}

const sum = (counts: readonly number[]) => counts.reduce((total, count) => total + count, 0);

for (const layout of [[6], [2, 2, 2], [1, 5], [1, 1, 1, 1, 1, 1]]) {
  for (const has_keys of [false, true]) {
    test(`idle workers share bursts ${has_keys ? 'with' : 'without'} keys (workers by gateway: ${layout})`, async (t) => {
      const burst = await startWorkers(t, layout);
      for (let round = 0; round < 12; round += 1) {
        const counts = (await burst(12, has_keys)).map(sum);
        t.is(sum(counts), 12);
        t.true(Math.max(...counts) <= 5, `the workers got ${counts} in round ${round}`);
      }
    });
  }

  test(`a backlog drains in full deliveries (workers by gateway: ${layout})`, async (t) => {
    const burst = await startWorkers(t, layout);
    const sizes = (await burst(1_000, true)).flat();
    t.is(sum(sizes), 1_000);
    // Each partition has a remainder.
    t.true(sizes.length <= 1_000 / SLOTS + 4, `the deliveries had ${sizes}`);
  });
}

test('the single messages of several partitions go to different clients', (t) => {
  const queue_ids = [7, 8, 9];
  const burst = new BurstAllotments(new Map(queue_ids.map((queue_id) => [queue_id, 1])), 3);
  t.deepEqual(burst.take(queue_ids, 1), [1, 0, 0]);
  t.deepEqual(burst.take(queue_ids, 2), [0, 1, 1]);
});

for (const gateway_count of [1, 3]) {
  test(`nothing is kept for pollers that are busy (gateways: ${gateway_count})`, async (t) => {
    const { cluster, clock, client, run } = startVirtual(t, 1, 4);
    await run(client.catalog.createQueue('jobs', { partitions: 4 }));
    const gateways = Array.from({ length: gateway_count }, () => cluster.connect());
    const options = { worker: { name: 'host', is_shared: true }, max: SLOTS, wait_ms: 30_000 };
    const polls = Array.from({ length: 10 }, (_, at) => gateways[at % gateway_count]?.receive('jobs', options));
    await run(sleep(clock, 1_000));
    const sizes = [1, 1, 1, 1, 1, 1, 1, 1, 1, 10];
    for (const length of sizes) {
      await run(
        client.send(
          'jobs',
          Array.from({ length }, () => ({ body: Buffer.from('job') })),
        ),
      );
      await run(sleep(clock, 70));
    }
    const replies = await run(Promise.all(polls));
    t.deepEqual(replies.map((reply) => reply?.length).sort(), sizes);
  });
}
