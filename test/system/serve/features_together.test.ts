/** Uses many features at once on real nodes that are killed. The other files in this folder test each in depth. */
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { addStore } from '../../../harness/serve_stores.js';
import { type Message, PhxQueueError } from '../../../src/ts/index.js';
import { startReceiver } from '../../gateway/push/fixture.js';
import { open, range } from '../../sdk/client/fixture.js';
import { startCluster } from '../../support/processes.js';
import { assertEventually, TEST_TIMEOUT_MS, until } from '../../support/waiting.js';

const TENANTS = ['acme', 'globex'];
const ORDERS_PER_TENANT = 4;
/** The leases that a killed node has taken must expire soon, so a message may be handled twice. */
const SETTINGS = { leaseMs: 5_000, backoffMinMs: 0, backoffMaxMs: 0, maxAttempts: 100 };

function hasCode(error: unknown, ...codes: string[]): boolean {
  return error instanceof PhxQueueError && codes.includes(error.code);
}

/** Repeats a call while a store is down, because the SDK reports that at once. */
async function whenAvailable<Result>(call: () => Promise<Result>): Promise<Result> {
  const deadline_ms = performance.now() + TEST_TIMEOUT_MS;
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (!hasCode(error, 'unavailable') || performance.now() > deadline_ms) throw error;
    }
    await delay(100);
  }
}

test('tenants, schedules, results, push, acks with sends and two stores survive killed nodes', async (t) => {
  t.timeout(3 * TEST_TIMEOUT_MS);
  const cluster = await startCluster(t, { nodes: 3 });
  await addStore(cluster);
  const pushed = new Set<number>();
  const receiver = await startReceiver(t, ({ text }) => {
    pushed.add(Number(text));
    return 200;
  });
  const client = await open(t, cluster.urls);
  const spread = { partitions: 4, stores: [1, 2] };
  const orders = await client.createQueue<number>('orders', { keepResults: true, ...spread, ...SETTINGS });
  const emails = await client.createQueue<number>('emails', { ...spread, ...SETTINGS });
  const ticks = await client.createQueue<string>('ticks', { partitions: 1, stores: [1], ...SETTINGS });
  await emails.group().push({ url: receiver.url });
  await ticks.schedule('tick', { everyMs: 1_000, body: 'tick' });

  const errors: unknown[] = [];
  const onError = (error: unknown): void => {
    if (!hasCode(error, 'unavailable', 'unreachable', 'timeout', 'lease_lost')) errors.push(error);
  };
  const runs = new Map<string, unknown>();
  ticks.work(({ id, headers }) => void runs.set(id, headers['scheduled-for']), { onError });
  const handled = new Map(TENANTS.map((tenant) => [tenant, new Set<number>()]));
  const handle = (message: Message<number>): number => {
    handled.get(message.tenant ?? '')?.add(message.body);
    message.sendOnAck(emails, message.body);
    return 2 * message.body;
  };
  orders.work(handle, { onError });

  const ids: string[] = [];
  const tenantOf = (number: number): string => TENANTS[number % TENANTS.length] ?? '';
  const sendRound = async (): Promise<void> => {
    for (const _ of range(ORDERS_PER_TENANT * TENANTS.length)) {
      const number = ids.length;
      const options = { tenant: tenantOf(number), key: `key-${number}`, dedupId: String(number) };
      ids.push((await whenAvailable(() => orders.send(number, options))).id);
    }
  };
  // The client starts at the first node. The last node is the whole second store, so sends wait for its return.
  for (const node of [cluster.node(0), cluster.node(3)]) {
    await sendRound();
    await node.kill();
    const sending = sendRound();
    if (node === cluster.node(0)) await sending;
    await Promise.all([node.start().ready(), sending]);
    const runs_before = runs.size;
    await until('the schedule runs again', () => runs.size > runs_before);
  }

  const numbers = range(ids.length);
  const results = ids.map((id) => whenAvailable(() => orders.result(id, { timeoutMs: TEST_TIMEOUT_MS })));
  t.deepEqual(
    await Promise.all(results),
    numbers.map((number) => 2 * number),
  );
  for (const [tenant, bodies] of handled) {
    t.deepEqual(
      [...bodies].sort((one, other) => one - other),
      numbers.filter((number) => tenantOf(number) === tenant),
    );
  }
  await assertEventually(t, () => pushed, new Set(numbers));
  const counts = async () => [(await orders.info()).sent, (await emails.info()).sent];
  t.deepEqual(await whenAvailable(counts), [ids.length, ids.length], 'each send and each ack has stored one message');
  t.is(new Set(runs.values()).size, runs.size, 'no run of the schedule was stored twice');
  t.deepEqual(errors, []);
});
