// Tests the pauses and the stop of a pull loop. Fake Gets advance the loop's clock. The pauses and the grace period are
// over half an hour long, so a test times out if the loop waits when it should not.
import { setTimeout as delay, setImmediate as nextTurn } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { consumer_events } from '../../../src/ts/consumer/events.js';
import { PullLoop } from '../../../src/ts/consumer/fetch/pull_loop.js';
import { QueueSession } from '../../../src/ts/consumer/fetch/session.js';
import { gate } from '../../support/consumers.js';
import { deploy, fastPollingQueue } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';
import { like } from '../../support/like.js';

const LONG_MS = 2_000_000;

interface Scenario {
  /** How long each Get waits for its item. */
  readonly wait_ms: number;
  /** Number of Gets that return an item. The next Get waits until it is aborted. */
  readonly items: number;
  /** The configured pause after a small result. */
  readonly pause_ms: number;
  /** If true, handlers finish only when the loop stops. Otherwise they finish at once. */
  readonly slow?: boolean;
  /** On stop, the handlers finish only when this function's promise resolves. */
  readonly draining?: () => Promise<unknown>;
  /**
   * If set, the last Get returns right after the handlers finish, and skips other consumer groups' items up to this
   * cursor.
   */
  readonly skips_to?: bigint;
  /** If true, the store loses its data after each Get, so every item has cursor 1. */
  readonly diverged?: boolean;
}

async function serve(t: ExecutionContext, scenario: Scenario) {
  const { wait_ms, items, pause_ms, slow = false, draining, skips_to, diverged = false } = scenario;
  const { global_config_path } = await deploy(t, {
    queue_infos: [fastPollingQueue(1, '0', { sleep_us_on_get_size_too_small: 1_000 * pause_ms })],
  });
  const config = loadGlobalConfig(global_config_path, { onWarning: () => undefined });
  const { topic } = config.requireTopic('test', { file: 'test', key: 'topic' });
  const seen = { gets: 0, delivered: 0, acknowledged: 0n, next: 0n, digest: 0n, heartbeats: 0 };
  const running: (() => void)[] = [];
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
          const aborted = new Promise((resolve) =>
            signal.addEventListener('abort', () => resolve(true), { once: true }),
          );
          const answered = skips_to === undefined ? aborted : drained.opened.then(() => nextTurn(false));
          if (await Promise.race([aborted, answered])) return { ret: -1, response: undefined, waited: true };
          const cursors = { prev_cursor_id: 0n, next_cursor_id: skips_to ?? 0n };
          return { ret: 0, response: { items: [], ...cursors, redirect_addr: undefined }, waited: true };
        }
        const item = { ...queueItem('a', 7n), cursor_id: diverged ? 1n : BigInt(seen.gets) };
        const cursors = { prev_cursor_id: item.cursor_id - 1n, next_cursor_id: item.cursor_id };
        const session = {
          standby: false,
          lag_ms: 0n,
          crashes: [],
          progress: undefined,
          log_position: 0n,
          diverged,
          next_digest: 100n + item.cursor_id,
        };
        return { ret: 0, response: { items: [item], session, ...cursors, redirect_addr: undefined }, waited: true };
      },
      get: async ({ prev_cursor_id, next_cursor_id, next_digest }) => {
        seen.digest = next_digest ?? 0n;
        seen.heartbeats += 1;
        seen.acknowledged = prev_cursor_id ?? 0n;
        seen.next = next_cursor_id ?? 0n;
        return { ret: 0, response: undefined };
      },
      delivery: {
        deliver: (fetched, _keyless, onDone) => {
          seen.delivered += fetched.length;
          const finish = (): void => {
            for (const item of fetched) onDone(item, 'handled');
          };
          if (slow) running.push(finish);
          else finish();
        },
        startOver: () => undefined,
        stop: async () => {
          if (draining !== undefined) await draining();
          for (const finish of running) finish();
          drained.open();
        },
        idle: async () => undefined,
        saturated: false,
      },
      session: new QueueSession(1n),
      observeLag: () => undefined,
      limits: { items_max: 1_000, bytes_max: 1_000_000 },
      logger: SILENT_LOGGER,
      now_ms: () => now_ms,
      random: () => 0,
    },
  );
  loop.start();
  return { loop, last, seen };
}

test.serial('fetches again as soon as an item is finished if items are rare', async (t) => {
  const { loop, last, seen } = await serve(t, { wait_ms: LONG_MS, items: 20, pause_ms: LONG_MS });
  await last;
  await loop.stop(0);
  t.is(seen.acknowledged, 20n);
});

test.serial('shortens the pause after a small result by the time that the Get waited', async (t) => {
  const paused = new Promise((resolve) => t.teardown(consumer_events.pause.subscribe(resolve)));
  const { loop, seen } = await serve(t, { wait_ms: LONG_MS / 4, items: 20, pause_ms: LONG_MS });
  like(t, await paused, { wait_ms: (3 * LONG_MS) / 4 });
  await loop.stop(0);
  t.is(seen.gets, 1);
});

test.serial(
  'on stop, aborts the waiting Get once the handlers have finished, and acknowledges their items',
  async (t) => {
    const { loop, last, seen } = await serve(t, { wait_ms: 0, items: 1, pause_ms: 0, slow: true });
    await last;
    await loop.stop(LONG_MS);
    t.is(seen.acknowledged, 1n);
  },
);

test.serial('sends the last acknowledgement with the cursors of a Get that returned during the stop', async (t) => {
  const { loop, last, seen } = await serve(t, { wait_ms: 0, items: 1, pause_ms: 0, slow: true, skips_to: 9n });
  await last;
  await loop.stop(LONG_MS);
  t.deepEqual([seen.acknowledged, seen.next], [9n, 9n]);
});

test.serial('a stopping loop sends its first heartbeat early, so that no standby takes over meanwhile', async (t) => {
  let heartbeats = 0;
  // Timers fire in the order of their deadlines, and this one is due before the regular heartbeat.
  const draining = async (): Promise<void> => {
    await delay(1_900);
    heartbeats = seen.heartbeats;
  };
  const { loop, last, seen } = await serve(t, { wait_ms: LONG_MS, items: 1, pause_ms: 0, draining });
  await last;
  await loop.stop(LONG_MS);
  t.true(heartbeats > 0);
});

test.serial('returns the digest of the latest reply with its cursor', async (t) => {
  const { loop, last, seen } = await serve(t, { wait_ms: 0, items: 2, pause_ms: 0 });
  await last;
  await loop.stop(0);
  t.deepEqual([seen.next, seen.digest], [2n, 102n]);
});

test.serial('handles an item that has got the cursor of an unfinished one after a rollback', async (t) => {
  const { loop, last, seen } = await serve(t, { wait_ms: 0, items: 2, pause_ms: 0, slow: true, diverged: true });
  await last;
  await loop.stop(0);
  t.is(seen.delivered, 2);
});
