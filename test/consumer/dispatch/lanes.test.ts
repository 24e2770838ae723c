/** A lane is a FIFO queue of tasks that must not overlap, such as the items of one key. */
import test from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { Delivery } from '../../../src/ts/consumer/dispatch/delivery.js';
import { Isolation } from '../../../src/ts/consumer/dispatch/isolation.js';
import { type LaneKey, Lanes } from '../../../src/ts/consumer/dispatch/lanes.js';
import { countSurvivors } from '../../support/collector.js';
import { gate } from '../../support/consumers.js';
import { deploy } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';
import { fc } from '../../support/seeded.js';

/** Adds a task to the lanes, and resolves when it has finished. */
function run(lanes: Lanes, lane_keys: readonly LaneKey[], work: () => Promise<void>): Promise<void> {
  return new Promise((resolve) =>
    lanes.enter(lane_keys, async (task) => {
      await work();
      lanes.finish(task);
      resolve();
    }),
  );
}

/** Whether all the lanes are free. Only then does a task that needs all of them start synchronously. */
function areFree(lanes: Lanes, lane_keys: readonly LaneKey[]): boolean {
  let started = false;
  lanes.enter(lane_keys, (task) => {
    started = true;
    lanes.finish(task);
  });
  return started;
}

test('runs the tasks of a key in order and respects the concurrency limit, in any interleaving', async (t) => {
  // Each task gets a random key (0 means none) and takes a random number of event-loop turns.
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
        tasks.map((task, index) =>
          run(lanes, task.key === 0 ? [] : [`k${task.key}`], async () => {
            running_max = Math.max(running_max, lanes.running);
            if (task.key !== 0) {
              overlapped ||= busy.has(task.key);
              busy.add(task.key);
            }
            for (let turn = 0; turn < task.turns; turn++) await new Promise((resolve) => setImmediate(resolve));
            busy.delete(task.key);
            finished.set(task.key, [...(finished.get(task.key) ?? []), index]);
          }),
        ),
      );
      await new Promise((resolve) => setImmediate(resolve));
      if (overlapped || running_max > limit || lanes.running !== 0 || !areFree(lanes, ['k1', 'k2', 'k3', 'k4']))
        return false;
      return [...finished].every(
        ([key, positions]) => key === 0 || positions.every((p, i) => i === 0 || p > (positions[i - 1] ?? -1)),
      );
    }),
    { numRuns: 100 },
  );
  t.pass();
});

test('runs tasks without keys concurrently', async (t) => {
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

test('runs items without keys concurrently, even if they share a cursor', async (t) => {
  const both = gate();
  let running = 0;
  const { topic } = loadGlobalConfig((await deploy(t)).global_config_path).requireTopic('test', { file: '', key: '' });
  const delivery = new Delivery(
    { consumer_group_id: 1, store_id: 1, queue_id: 0 },
    {
      topic,
      on_error: 'retry',
      handlers_concurrent_max: 10,
      hasBatchHandler: () => false,
      admit: () => true,
      handle: async (_items, _signal, onHandled) => {
        running += 1;
        if (running === 2) both.open();
        await both.opened;
        onHandled({ results: ['OK'], hung: null });
      },
      forward: async () => new Set(),
      onHung: () => t.fail(),
      isolation: new Isolation(async () => true),
      logger: SILENT_LOGGER,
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

test('runs a long series of tasks that finish as soon as they start', async (t) => {
  const lanes = new Lanes(1);
  const first = run(lanes, ['a'], async () => undefined);
  let finished = 0;
  for (let task = 0; task < 50_000; task += 1) {
    lanes.enter(['a'], (started) => {
      finished += 1;
      lanes.finish(started);
    });
  }
  await first;
  t.is(finished, 50_000);
});

test('keeps the order of a key across fetches', async (t) => {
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

test('runs a task with several lanes alone in each of them, after the earlier tasks', async (t) => {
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
        tasks.map(({ keys, turns }, index) =>
          run(lanes, keys.map(String), async () => {
            for (const key of keys) {
              overlapped ||= busy.has(key);
              busy.add(key);
              order.set(key, [...(order.get(key) ?? []), index]);
            }
            for (let turn = 0; turn < turns; turn++) await new Promise((resolve) => setImmediate(resolve));
            for (const key of keys) busy.delete(key);
          }),
        ),
      );
      await new Promise((resolve) => setImmediate(resolve));
      const sorted = [...order.values()].every((seen) => seen.every((at, i) => i === 0 || at > (seen[i - 1] ?? 0)));
      return !overlapped && sorted && areFree(lanes, ['1', '2', '3', '4']);
    }),
    { numRuns: 100 },
  );
  t.pass();
});

test('lets finished tasks be garbage-collected while other tasks keep waiting', async (t) => {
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
  const left = await countSurvivors(items, 100);
  t.true(left <= 100, `${left} of ${items.length} are still reachable`);
  await done;
});
