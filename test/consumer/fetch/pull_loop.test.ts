// Goal: an item does not wait because of the one before it where they come now and then; where they keep coming they gather. A stop
// waits for handlers, and for nothing else.
// Method: a loop whose clock the Gets move, and whose rests and grace would take half an hour.
import { setTimeout as delay, setImmediate as nextTurn } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { consumer_events } from '../../../src/ts/consumer/events.js';
import { PullLoop } from '../../../src/ts/consumer/fetch/pull_loop.js';
import { QueueSession } from '../../../src/ts/consumer/fetch/session.js';
import { gate } from '../../support/consumers.js';
import { deploy, quickQueue } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';

const LONG_MS = 2_000_000;

interface Course {
  /** How long each Get waits for its item. */
  readonly wait_ms: number;
  /** So many Gets get one; a further one waits until it is hung up. */
  readonly items: number;
  readonly rest_ms: number;
  /** Handlers are done when the loop stops; else at once. */
  readonly slow?: boolean;
  /** A stop finishes the handlers only after this. */
  readonly draining?: () => Promise<unknown>;
  /** The last Get is answered right after handlers are done, and has passed over items for others up to this cursor. */
  readonly passes_over?: bigint;
}

async function serve(t: ExecutionContext, { wait_ms, items, rest_ms, slow = false, draining, passes_over }: Course) {
  const { global_config_path } = await deploy(t, {
    queue_infos: [quickQueue(1, '0', { sleep_us_on_get_size_too_small: 1_000 * rest_ms })],
  });
  const config = loadGlobalConfig(global_config_path, { onWarning: () => undefined });
  const { topic } = config.requireTopic('test', { file: 'test', key: 'topic' });
  const seen = { gets: 0, acknowledged: 0n, next: 0n, heartbeats: 0 };
  const at_work: (() => void)[] = [];
  const drained = gate();
  let now_ms = 0;
  let onLast: () => void = () => undefined;
  const last = new Promise<void>((resolve) => {
    onLast = resolve;
  });
  const loop = new PullLoop(
    { consumer_group_id: 1, store_id: 1, queue_id: 0 },
    {
      topic,
      poll: async (_request, _activity, signal) => {
        seen.gets += 1;
        now_ms += wait_ms;
        if (seen.gets > items) {
          onLast();
          const hung_up = new Promise((resolve) =>
            signal.addEventListener('abort', () => resolve(true), { once: true }),
          );
          const answered = passes_over === undefined ? hung_up : drained.opened.then(() => nextTurn(false));
          if (await Promise.race([hung_up, answered])) return { ret: -1, response: undefined, waited: true };
          const cursors = { prev_cursor_id: 0n, next_cursor_id: passes_over ?? 0n };
          return { ret: 0, response: { items: [], ...cursors, redirect_addr: undefined }, waited: true };
        }
        const item = { ...queueItem('a', 7n), cursor_id: BigInt(seen.gets) };
        const cursors = { prev_cursor_id: BigInt(seen.gets - 1), next_cursor_id: BigInt(seen.gets) };
        return { ret: 0, response: { items: [item], ...cursors, redirect_addr: undefined }, waited: true };
      },
      get: async ({ prev_cursor_id, next_cursor_id }) => {
        seen.heartbeats += 1;
        seen.acknowledged = prev_cursor_id ?? 0n;
        seen.next = next_cursor_id ?? 0n;
        return { ret: -1, response: undefined };
      },
      delivery: {
        deliver: (fetched, _keyless, onDone) => {
          const finish = (): void => {
            for (const item of fetched) onDone(item, 'handled');
          };
          if (slow) at_work.push(finish);
          else finish();
        },
        startOver: () => undefined,
        stop: async () => {
          if (draining !== undefined) await draining();
          for (const finish of at_work) finish();
          drained.open();
        },
        idle: async () => undefined,
        saturated: false,
      },
      session: new QueueSession(1n),
      observeLag: () => undefined,
      limits: { items_max: 1_000, bytes_max: 1_000_000 },
      log: () => undefined,
      now_ms: () => now_ms,
      random: () => 0,
    },
  );
  loop.start();
  return { loop, last, seen };
}

test.serial('where items come now and then a queue is asked again as soon as one is done with', async (t) => {
  const { loop, last, seen } = await serve(t, { wait_ms: LONG_MS, items: 20, rest_ms: LONG_MS });
  await last;
  await loop.stop(0);
  t.is(seen.acknowledged, 20n);
});

test.serial('where items keep coming a queue rests for as long as its Get did not wait', async (t) => {
  const rests = new Promise((resolve) => t.teardown(consumer_events.pause.subscribe(resolve)));
  const { loop, seen } = await serve(t, { wait_ms: LONG_MS / 4, items: 20, rest_ms: LONG_MS });
  t.like(await rests, { wait_ms: (3 * LONG_MS) / 4 });
  await loop.stop(0);
  t.is(seen.gets, 1);
});

test.serial('a stop hangs the Get that waits up once handlers are done, and acknowledges what they did', async (t) => {
  const { loop, last, seen } = await serve(t, { wait_ms: 0, items: 1, rest_ms: 0, slow: true });
  await last;
  await loop.stop(LONG_MS);
  t.is(seen.acknowledged, 1n);
});

test.serial('the last acknowledgement knows where the store stands, also if a Get has just moved that', async (t) => {
  const { loop, last, seen } = await serve(t, { wait_ms: 0, items: 1, rest_ms: 0, slow: true, passes_over: 9n });
  await last;
  await loop.stop(LONG_MS);
  t.deepEqual([seen.acknowledged, seen.next], [9n, 9n]);
});

test.serial(
  'a stop sends a heartbeat before the regular interval, so that no standby takes over meanwhile',
  async (t) => {
    let heartbeats = 0;
    // Timers fire in the order of their deadlines, and this one lies before the regular heartbeat's.
    const draining = async (): Promise<void> => {
      await delay(1_900);
      heartbeats = seen.heartbeats;
    };
    const { loop, last, seen } = await serve(t, { wait_ms: LONG_MS, items: 1, rest_ms: 0, draining });
    await last;
    await loop.stop(LONG_MS);
    t.true(heartbeats > 0);
  },
);
