/**
 * To find a poison item, which crashes the process, a consumer pauses fetching and runs the suspect items one at a
 * time. If a new master moves the fetch cursor back during this search, fetching must resume.
 */
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { Isolation } from '../../../src/ts/consumer/dispatch/isolation.js';
import { PullLoop } from '../../../src/ts/consumer/fetch/pull_loop.js';
import { QueueSession } from '../../../src/ts/consumer/fetch/session.js';
import { deploy } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';
import { until } from '../../support/waiting.js';

/** Serves one suspect item from a fake store whose master changes after the first Get. Returns each Get's limit. */
async function searchAcrossFailover(t: ExecutionContext): Promise<number[]> {
  const { global_config_path } = await deploy(t);
  const { topic } = loadGlobalConfig(global_config_path).requireTopic('test', { file: 'test', key: 'topic' });
  // An earlier consumer crashed with the items up to cursor 6 in flight. `isolated` would mean that item 6 ran alone.
  const crash = { cursor_id: 6n, isolated: false };
  const limits: number[] = [];
  const loop = new PullLoop(
    { consumer_group_id: 1, store_id: 1, queue_id: 0 },
    {
      topic,
      poll: async ({ limit = 0 }) => {
        const is_first = limits.push(limit) === 1;
        const items = limit > 0 ? [{ ...queueItem('suspect', 7n), cursor_id: 6n }] : [];
        const session = {
          standby: false,
          lag_ms: 0n,
          next_digest: 0n,
          diverged: false,
          progress: undefined,
          log_position: 0n,
          crashes: is_first ? [crash, crash] : [],
        };
        // The new master goes back to the acknowledged cursor.
        const cursors = { prev_cursor_id: 5n, next_cursor_id: limit > 0 ? 6n : 5n };
        return { ret: 0, response: { items, session, redirect_addr: undefined, ...cursors }, waited: false };
      },
      get: async () => ({ ret: -1, response: undefined }),
      delivery: {
        deliver: () => undefined,
        startOver: () => undefined,
        stop: async () => undefined,
        idle: async () => undefined,
        saturated: false,
      },
      // The frozen clock keeps the search from timing out.
      session: Object.assign(new QueueSession(1n), {
        isolation: new Isolation(
          async () => true,
          undefined,
          () => 0,
        ),
      }),
      observeLag: () => undefined,
      limits: { items_max: 1_000, bytes_max: 1_000_000 },
      logger: SILENT_LOGGER,
    },
  );
  loop.start();
  await until('the loop has sent three Gets', () => limits.length >= 3);
  await loop.abandon();
  return limits;
}

test('a failover during the search for a poison item does not stop the fetching', async (t) => {
  const [first, heartbeat, refetch] = await searchAcrossFailover(t);
  t.deepEqual([first !== 0, heartbeat, refetch !== 0], [true, 0, true]);
});
