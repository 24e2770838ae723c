/** The SDKs of the releases from 0.2.0 on work against a node of this checkout. */
import test, { type ExecutionContext } from 'ava';
import { like } from '../../../support/like.js';
import { startCluster } from '../../../support/processes.js';
import { assertEventually, TEST_TIMEOUT_MS } from '../../../support/waiting.js';
import { loadRelease, type Released, SERVE_RELEASES } from '../released_programs.js';

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}

async function assertWorks(t: ExecutionContext, released: Released): Promise<void> {
  const client = await released.connect(await startCluster(t));
  const settings = { maxAttempts: 2, backoffMinMs: 1, leaseMs: 600_000 };
  const queue = await client.createQueue<string>('orders', settings);
  await client.createQueue('orders', settings);
  await t.throwsAsync(client.createQueue('orders', { maxAttempts: 3 }), { code: 'queue_exists' });
  await t.throwsAsync(client.queue('missing').send('lost'), { code: 'queue_not_found' });

  const { id } = await queue.send('first', { key: 'a', dedupId: 'one', headers: { currency: '€' } });
  like(t, await queue.send('first', { key: 'a', dedupId: 'one' }), { id, duplicate: true });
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
  like(t, (await queue.info()).groups, [{ ready: 0, inFlight: 0, delayed: 0, dead: 0 }]);

  const audit = queue.group('audit');
  await audit.create({ start: 'earliest' });
  await audit.pause();
  like(t, await audit.info(), { paused: true, ready: 3 });
  await audit.resume();
  await audit.purge();
  like(t, await audit.info(), { paused: false, ready: 0 });
  await audit.replay(1);
  like(t, await audit.info(), { ready: 3 });
  await audit.delete();
  await queue.update({ maxAttempts: 7 });
  like(t, await client.listQueues(), [{ name: 'orders', maxAttempts: 7 }]);
  await queue.delete();
  t.deepEqual(await client.listQueues(), []);
}

for (const { version } of SERVE_RELEASES) {
  test.serial(`the SDK of release ${version} sends, works and administers on a new node`, async (t) => {
    await assertWorks(t, await loadRelease(t, version));
  });
}

for (const transport of ['stream', 'http'] as const) {
  test.serial(`the SDK of release 0.3.0 uses the job features of a new node over ${transport}`, async (t) => {
    const released = await loadRelease(t, '0.3.0');
    const client = await released.connect(await startCluster(t), { transport });
    const jobs = await client.createQueue<string, string, string>('jobs', { keepResults: true });
    const receipts = await client.createQueue<string>('receipts');
    const { id } = await jobs.send('low', { priority: 0, tenant: 'acme' });
    await jobs.send('high', { priority: 9, tenant: 'acme' });
    await jobs.schedule('yearly', { everyMs: 365 * 86_400_000, body: 'scheduled' });
    await jobs.runSchedule('yearly');
    like(t, await jobs.schedules(), [{ name: 'yearly' }]);
    await assertEventually(t, async () => (await jobs.info()).groups[0]?.ready, 3);

    const handled: string[] = [];
    jobs.work(
      (message) => {
        handled.push(message.body);
        message.sendOnAck(receipts, message.body);
        return `${message.body} is done`;
      },
      { concurrency: 1 },
    );
    t.is(await jobs.result(id, { timeoutMs: TEST_TIMEOUT_MS }), 'low is done');
    t.deepEqual(handled, ['high', 'scheduled', 'low']);
    const followUps = async (): Promise<unknown[]> => (await collect(receipts.peek())).map(({ body }) => body).sort();
    await assertEventually(t, followUps, ['high', 'low', 'scheduled']);
  });
}
