import test from 'ava';
import { Run } from '../../cli/phxqueue/fixture.js';
import { until } from '../../support/waiting.js';
import { fakeServer } from './fake_server.js';

/** Runs the example with work that lasts until standard input has a line. */
const SLOW_WORKER = `
import sys
sys.path.insert(0, "examples")
import worker
worker.ship = lambda order: sys.stdin.readline()
worker.main()`;

test('the Python example extends its lease while it works, also after a failed extension', async (t) => {
  const count = (action: string): number => server.seen.filter(({ path }) => path.endsWith(action)).length;
  const server = await fakeServer(t, ({ path }) => {
    if (path.endsWith('/receive')) {
      return count('/receive') > 1 ? 'hang' : { body: { messages: [{ receipt: 'r', body: '{}' }], lease_ms: 30 } };
    }
    const error = { code: 'unavailable', detail: 'no master', retryable: true };
    return { body: { results: [count('/extend') === 1 ? { error } : { ok: true }] } };
  });
  const run = new Run('python3', ['-B', '-c', SLOW_WORKER], { env: { PHXQUEUE_URL: server.url }, input: null });
  t.teardown(() => run.child.kill('SIGKILL'));
  await until('the lease is extended three times', () => count('/extend') >= 3);
  t.deepEqual(server.seen[1]?.body, { receipts: ['r'], lease_ms: 30 });
  run.child.stdin?.write('\n');
  await until('the message is acknowledged', () => count('/ack') === 1);
});
