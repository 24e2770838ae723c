/** Workflows with steps, sleeps, signals and children. Their handlers are in ../workers/. */
import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';
import { Readback } from '../readback.js';
import { assertCounts, type Context, createQueue, eventually, type Workload } from '../workload.js';

/** Each workflow returns its recorded step, its signal and its children's results, and stores each child once. */
export async function workflows(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'purchases');
  const openShipments = await createQueue(context, 'shipments', { partitions: 2 });

  async function purchase(approval: string, key: string): Promise<void> {
    const readback = new Readback(context);
    const { id } = await open().send(approval, { key });
    // The signal arrives before or during its wait.
    await delay(context.random.between(0, 1_500));
    await open().signal(id, 'approval', approval);
    const result = (await readback.result(open(), id)) as { nonce: string; approval: string; children: unknown[] };
    assert.equal(result.approval, approval);
    assert.equal(result.children.length, 3);
    for (const [at, child] of result.children.entries())
      await readback.assertRelayed(child, 'shipments', `${result.nonce}/${at}`);
  }

  return {
    rest_ms: 1_500,
    async cycle(id) {
      await Promise.all(['a', 'a', 'b'].map((key, at) => purchase(`${id}/${at}`, key)));
    },
    async check(cycles) {
      await assertCounts(open(), { sent: 3 * cycles });
      await assertCounts(openShipments(), { sent: 9 * cycles });
    },
  };
}

/** The abort of a workflow reaches the running handler of its child. */
export async function aborts(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'parents');
  const openChildren = await createQueue(context, 'endless');
  return {
    rest_ms: 1_000,
    async cycle(token) {
      const childId = (): string => context.deliveries.of('endless/default').get(token)?.[0] ?? '';
      const readback = new Readback(context);
      const { id } = await open().send(token);
      await eventually(`the child of ${id} runs`, () => childId() !== '');
      await readback.unlessDropped(() => open().abort(id));
      await readback.assertOutcome(open(), id, 'aborted');
      await readback.assertOutcome(openChildren(), childId(), 'aborted');
    },
    async check(cycles) {
      const counts = { sent: cycles, acknowledged: 0, discarded: cycles };
      for (const queue of [open(), openChildren()]) await assertCounts(queue, counts);
    },
  };
}

/** A workflow retries a step, invokes a child, continues as new, and reads each of two repeated signals once. */
export async function sagas(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'sagas');
  const openChildren = await createQueue(context, 'bookings');
  return {
    rest_ms: 1_500,
    async cycle(token) {
      const readback = new Readback(context);
      const { id } = await open().send(token);
      for (const turn of ['first', 'first', 'second']) await open().signal(id, 'turn', turn, { id: turn });
      const [first, second, ...others] = (await readback.result(open(), id)) as unknown[];
      assert.deepEqual(others, []);
      await readback.assertRelayed(first, 'bookings', `${token}/first`);
      await readback.assertRelayed(second, 'bookings', `${token}/second`);
    },
    async check(cycles) {
      await assertCounts(open(), { sent: cycles });
      await assertCounts(openChildren(), { sent: 2 * cycles });
    },
  };
}
