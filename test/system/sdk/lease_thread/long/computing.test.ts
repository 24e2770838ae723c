/** An application whose jobs compute, with its producer and its worker in one process. */
import { pbkdf2Sync } from 'node:crypto';
import test from 'ava';
import { connect } from '../../../../../src/ts/client.js';
import { startServer, untilIdle } from '../../../../../src/ts/testing.js';
import { LEASE_MS } from '../fixture.js';

test('jobs that compute for longer than their lease run once, in the order of their key', async (t) => {
  const server = await startServer();
  t.teardown(server.stop);
  const client = await connect(server.url);
  t.teardown(() => client.close());
  const reports = await client.createQueue<string>('reports', { leaseMs: LEASE_MS });
  for (const month of ['May', 'June']) await reports.send(month, { key: 'ada' });

  const seen: unknown[] = [];
  reports.work(
    ({ body, attempt }) => {
      seen.push([body, attempt]);
      for (const end = Date.now() + 1.5 * LEASE_MS; Date.now() < end; ) pbkdf2Sync(body, 'salt', 1_000, 32, 'sha256');
    },
    { concurrency: 4, onError: (error) => void seen.push(error) },
  );
  await untilIdle(client, { timeoutMs: 60_000 });

  t.deepEqual(seen, [
    ['May', 1],
    ['June', 1],
  ]);
});
