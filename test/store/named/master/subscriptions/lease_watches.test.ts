import test from 'ava';
import { startWorkflows } from '../../workflows/fixture.js';

test('a watch reports a revoked lease before its time is up, and outlasts other changes', async (t) => {
  const { begin, client, clock, run } = await startWorkflows(t);
  const [acknowledged, purged] = [await begin(), await begin()];
  const notices: unknown[] = [];
  void client
    .watchLeases('orders', [acknowledged.receipt, purged.receipt], new AbortController().signal)
    .then((notice) => notices.push(notice));
  await acknowledged.ack();
  await clock.advance(1_000);
  t.is(notices.length, 0);
  await run(client.admin.purge('orders', 'default'));
  await clock.advance(1_000);
  t.deepEqual(notices, [{ revoked: [1], aborted: [] }]);
});
