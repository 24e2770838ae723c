/** The SDK of release 0.2.0 works against a node of this checkout. */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import test, { type ExecutionContext } from 'ava';
import type { ServeCluster } from '../../../harness/serve_cluster.js';
import type * as Sdk from '../../../src/ts/client.js';
import { startCluster } from '../../serve/fixture.js';
import { fullTest, IS_FULL } from '../../support/tiers.js';
import { assertEventually, TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { releaseBuild } from '../release_build.js';

const BUILD_TIMEOUT_MS = 20 * 60_000;

let sdk: typeof Sdk;

test.before(async (t) => {
  if (!IS_FULL) return;
  t.timeout(BUILD_TIMEOUT_MS);
  const release = await releaseBuild('0.2.0');
  sdk = await import(pathToFileURL(join(release, 'dist', 'src', 'ts', 'client.js')).href);
});

async function connect(t: ExecutionContext, cluster: ServeCluster): ReturnType<typeof Sdk.connect> {
  const client = await sdk.connect(cluster.urls, { timeoutMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close({ timeoutMs: 1 }));
  return client;
}

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}

fullTest('the SDK of release 0.2.0 sends, works and administers on a new node', async (t) => {
  const client = await connect(t, await startCluster(t));
  const settings = { maxAttempts: 2, backoffMinMs: 1, leaseMs: 600_000 };
  const queue = await client.createQueue<string>('orders', settings);
  await client.createQueue('orders', settings);
  await t.throwsAsync(client.createQueue('orders', { maxAttempts: 3 }), { code: 'queue_exists' });
  await t.throwsAsync(client.queue('missing').send('lost'), { code: 'queue_not_found' });

  const { id } = await queue.send('first', { key: 'a', dedupId: 'one', headers: { currency: '€' } });
  t.like(await queue.send('first', { key: 'a', dedupId: 'one' }), { id, duplicate: true });
  const [first] = await queue.receive({ waitMs: 30_000 });
  t.deepEqual([first?.id, first?.body, first?.key, first?.headers['currency']], [id, 'first', 'a', '€']);
  await first?.extend(700_000);
  await first?.release();

  const later = await queue.send('later', { delayMs: 3_600_000 });
  const delayed = await collect(queue.peek({ state: 'delayed' }));
  t.deepEqual(
    delayed.map(({ body }) => body),
    ['later'],
  );
  await queue.cancel(later.id);

  await queue.sendBatch(['declined', 'last'].map((body) => ({ body, key: 'a' })));
  const handled: string[] = [];
  let is_declining = true;
  const handle = ({ body, attempt }: { body: string; attempt: number }): void => {
    handled.push(`${body} ${attempt}`);
    if (body === 'declined' && is_declining) throw new Error('card declined');
  };
  const worker = queue.work(handle, { onError: () => undefined });
  await assertEventually(t, () => handled, ['first 1', 'declined 1', 'declined 2', 'last 1']);
  const [letter] = await collect(queue.deadLetters());
  t.regex(letter?.reason ?? '', /card declined/);
  is_declining = false;
  await queue.redriveDeadLetters({ all: true });
  await assertEventually(t, () => handled.slice(4), ['declined 1']);
  await worker.close();
  t.like((await queue.info()).groups, [{ ready: 0, inFlight: 0, delayed: 0, dead: 0 }]);

  const audit = queue.group('audit');
  await audit.create({ start: 'earliest' });
  await audit.pause();
  t.like(await audit.info(), { paused: true, ready: 3 });
  await audit.resume();
  await audit.purge();
  t.like(await audit.info(), { paused: false, ready: 0 });
  await audit.replay(1);
  t.like(await audit.info(), { ready: 3 });
  await audit.delete();
  await queue.update({ maxAttempts: 7 });
  t.like(await client.listQueues(), [{ name: 'orders', maxAttempts: 7 }]);
  await queue.delete();
  t.deepEqual(await client.listQueues(), []);
});
