import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { ServeCluster } from '../../../../../harness/serve_cluster.js';
import { open, range } from '../../../../sdk/client/fixture.js';
import { LOOKUPS } from '../../../../support/resolver.js';
import { IS_SOAK } from '../../../../support/tiers.js';
import { until } from '../../../../support/waiting.js';

/** Each sender has a key of its own, and this many unfinished sends. */
const SENDS_PER_KEY = 5;
const BACKLOG_PER_KEY_MAX = 20;
const SENDERS = IS_SOAK ? 200 : 40;
const KILLS = 3;
/** The messages that must be handled before and after each kill. */
const PHASE_MESSAGES = IS_SOAK ? 5_000 : 1_000;
/** Outside the soak, the senders slow down while a node starts. Each kill still meets the full load. */
const RESTART_PAUSE_MS = 250;

test.serial('kill -9 of the node in use fails no send, and loses, repeats and reorders nothing', async (t) => {
  const cluster = await ServeCluster.start({ nodes: 3, host: 'localhost' });
  t.teardown(() => cluster.close());
  const client = await open(t, cluster.urls, { failoverMs: 5_000 });
  const queue = await client.createQueue<number>('payments', { partitions: 4, leaseMs: 60_000 });
  const handled = new Map(range(SENDERS).map((key) => [String(key), [] as number[]]));
  const errors: unknown[] = [];
  let handled_count = 0;
  queue.work(
    ({ key = '', body }) => {
      handled.get(key)?.push(body);
      handled_count += 1;
    },
    { concurrency: SENDERS * SENDS_PER_KEY, perKey: SENDS_PER_KEY, onError: (error) => errors.push(error) },
  );
  let is_sending = true;
  let is_restarting = false;
  t.teardown(() => {
    is_sending = false;
  });
  const senders = range(SENDERS).map(async (key) => {
    let sent = 0;
    while (is_sending) {
      const sends = range(SENDS_PER_KEY).map((at) => queue.send(sent + at, { key: String(key) }));
      await Promise.all(sends).catch((error) => errors.push(error));
      sent += SENDS_PER_KEY;
      if (is_restarting && !IS_SOAK) await delay(RESTART_PAUSE_MS);
      const backlog = (): number => sent - (handled.get(String(key))?.length ?? 0);
      await until('the worker keeps up', () => !is_sending || backlog() <= BACKLOG_PER_KEY_MAX, 100);
    }
    return sent;
  });
  const progress = (): Promise<void> => {
    const goal = handled_count + PHASE_MESSAGES;
    return until('the load makes progress', () => handled_count >= goal || errors.length > 0);
  };

  // The client starts at the first URL and moves on to the next, so each kill hits the node that it uses.
  for (const node of cluster.nodes.slice(0, KILLS)) {
    await progress();
    await node.kill();
    await progress();
    is_restarting = true;
    await node.start().ready();
    is_restarting = false;
  }
  is_sending = false;
  const counts = await Promise.all(senders);
  t.deepEqual(errors, []);
  const total = counts.reduce((sum, count) => sum + count);
  await until('all are acknowledged', async () => (await queue.group().info()).acknowledged === total, 200);

  t.log(`${total} messages`);
  t.deepEqual([...handled.values()], counts.map(range));
  t.is((await queue.info()).sent, total);
  t.true(LOOKUPS.includes('localhost'));
});
