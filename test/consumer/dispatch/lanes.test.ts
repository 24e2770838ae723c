import test from 'ava';
import fc from 'fast-check';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { Delivery } from '../../../src/ts/consumer/dispatch/delivery.js';
import { Isolation } from '../../../src/ts/consumer/dispatch/isolation.js';
import { type LaneKey, Lanes } from '../../../src/ts/consumer/dispatch/lanes.js';
import { leftOf } from '../../support/collector.js';
import { gate } from '../../support/consumers.js';
import { deploy } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';

/** Resolves when the task has ended. */
function run(lanes: Lanes, lane_keys: readonly LaneKey[], task: () => Promise<void>): Promise<void> {
  return new Promise((resolve) => lanes.enter(lane_keys, () => task().then(resolve)));
}

test('one key runs strictly in order, within the limit, whatever the interleaving', async (t) => {
  // Goal: no two tasks of a key overlap, each starts in the order handed in, and the limit is never passed.
  // Method: random keys and random numbers of event-loop turns per task.
  const arbitrary = fc.record({
    limit: fc.integer({ min: 1, max: 5 }),
    tasks: fc.array(fc.record({ key: fc.integer({ min: 0, max: 4 }), turns: fc.integer({ min: 0, max: 4 }) }), {
      maxLength: 40,
    }),
  });
  await fc.assert(
    fc.asyncProperty(arbitrary, async ({ limit, tasks }) => {
      const lanes = new Lanes(limit);
      const finished = new Map<number, number[]>();
      const busy = new Set<number>();
      let overlapped = false;
      let running_max = 0;
      await Promise.all(
        tasks.map((task, position) =>
          run(lanes, task.key === 0 ? [] : [`k${task.key}`], async () => {
            running_max = Math.max(running_max, lanes.running);
            if (task.key !== 0) {
              overlapped ||= busy.has(task.key);
              busy.add(task.key);
            }
            for (let turn = 0; turn < task.turns; turn++) await new Promise((resolve) => setImmediate(resolve));
            busy.delete(task.key);
            finished.set(task.key, [...(finished.get(task.key) ?? []), position]);
          }),
        ),
      );
      await new Promise((resolve) => setImmediate(resolve));
      if (overlapped || running_max > limit || lanes.running !== 0 || lanes.busy_lanes !== 0) return false;
      return [...finished].every(
        ([key, positions]) => key === 0 || positions.every((p, i) => i === 0 || p > (positions[i - 1] ?? -1)),
      );
    }),
    { numRuns: 100 },
  );
  t.pass();
});

test('keyless tasks run at the same time', async (t) => {
  const lanes = new Lanes(3);
  let arrived = 0;
  let release: () => void = () => undefined;
  const all_here = new Promise<void>((resolve) => {
    release = resolve;
  });
  await Promise.all(
    [0, 1, 2].map(() =>
      run(lanes, [], async () => {
        arrived += 1;
        if (arrived === 3) release();
        await all_here;
      }),
    ),
  );
  t.is(arrived, 3);
});

test('items without keys run at the same time, also where a server gives all of an Add one cursor', async (t) => {
  const both = gate();
  let running = 0;
  const { topic } = loadGlobalConfig((await deploy(t)).global_config_path).requireTopic('test', { file: '', key: '' });
  const delivery = new Delivery(
    { consumer_group_id: 1, store_id: 1, queue_id: 0 },
    {
      topic,
      on_error: 'retry',
      handlers_concurrent_max: 10,
      inBatches: () => false,
      admit: () => true,
      handle: async () => {
        running += 1;
        if (running === 2) both.open();
        await both.opened;
        return { results: ['OK'], hung: null };
      },
      handOver: async () => new Set(),
      onHung: () => t.fail(),
      isolation: new Isolation(async () => true),
      log: () => undefined,
    },
  );
  delivery.deliver(
    [queueItem('a', 0n, { cursor_id: 7n }), queueItem('b', 0n, { cursor_id: 7n })],
    false,
    () => undefined,
  );
  await delivery.idle();
  t.is(running, 2);
});

test('order of a key holds across fetches', async (t) => {
  const lanes = new Lanes(10);
  const seen: string[] = [];
  const first = run(lanes, ['a'], async () => {
    await new Promise((resolve) => setImmediate(resolve));
    seen.push('first');
  });
  const second = run(lanes, ['a'], async () => {
    seen.push('second');
  });
  await Promise.all([first, second]);
  t.deepEqual(seen, ['first', 'second']);
});

test('a task of several lanes runs alone in each of them, and behind what was there before', async (t) => {
  const arbitrary = fc.array(
    fc.record({
      keys: fc.uniqueArray(fc.integer({ min: 1, max: 4 }), { maxLength: 3 }),
      turns: fc.integer({ max: 3 }),
    }),
    { maxLength: 30 },
  );
  await fc.assert(
    fc.asyncProperty(arbitrary, async (tasks) => {
      const lanes = new Lanes(3);
      const order = new Map<number, number[]>();
      const busy = new Set<number>();
      let overlapped = false;
      await Promise.all(
        tasks.map(({ keys, turns }, position) =>
          run(lanes, keys.map(String), async () => {
            for (const key of keys) {
              overlapped ||= busy.has(key);
              busy.add(key);
              order.set(key, [...(order.get(key) ?? []), position]);
            }
            for (let turn = 0; turn < turns; turn++) await new Promise((resolve) => setImmediate(resolve));
            for (const key of keys) busy.delete(key);
          }),
        ),
      );
      await new Promise((resolve) => setImmediate(resolve));
      const sorted = [...order.values()].every((seen) => seen.every((at, i) => i === 0 || at > (seen[i - 1] ?? 0)));
      return !overlapped && sorted && lanes.busy_lanes === 0;
    }),
    { numRuns: 100 },
  );
  t.pass();
});

test('what is done is let go of, although something always waits', async (t) => {
  const lanes = new Lanes(1);
  const items: WeakRef<object>[] = [];
  const enter = (): Promise<void> => {
    const item = { bytes: Buffer.alloc(100) };
    items.push(new WeakRef(item));
    return run(lanes, [], async () => void item.bytes.length);
  };
  let done = Promise.all([enter(), enter(), enter()]);
  for (let round = 0; round < 200; round += 1) {
    const next = Promise.all([enter(), enter(), enter()]);
    await done;
    done = next;
  }
  const left = await leftOf(items, 100);
  t.true(left <= 100, `${left} of ${items.length} are still there`);
  await done;
});
