import test, { type ExecutionContext } from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import { SingleCaller } from '../../../../../src/ts/rpc/server/direct_caller.js';
import { LeaseWatches } from '../../../../../src/ts/store/delivery/subscriptions/lease_watches.js';
import { startWorkflows } from '../../workflows/fixture.js';
import { startMaster } from '../fixture.js';
import { CountingCaller, trackTimers } from './fixture.js';

/** A master with one leased message, and watches that learn of a change only when the test tells them. */
async function startWatches(t: ExecutionContext) {
  const master = await startMaster(t);
  const { store, target, send, receive, call } = master;
  await send('a');
  await receive();
  const watches = new LeaseWatches(store.queues.context);
  const request = complete('WatchLeasesRequest', { ids: [1], leases: [1], wait_ms: 20_000 });
  return {
    ...master,
    watches,
    watch: (caller = new SingleCaller()) => watches.watch(target, request, caller),
    revoke: () => call('PurgeGroup', {}),
  };
}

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

test('a watch of a lease that is revoked already ends at once, and leaves no timer or listener', async (t) => {
  const { clock, target, watches, watch, revoke } = await startWatches(t);
  await revoke();
  const [timers, caller] = [trackTimers(clock), new CountingCaller()];
  const watching = watch(caller);
  watches.changed(target.queue_uid);
  t.is(timers.size, 0, 'a change of a queue without watches starts no timer either');
  t.is(caller.listeners, 0);
  t.deepEqual(await watching, { revoked: [0], aborted: [] });
});

test('a watch is checked again after each change of its queue', async (t) => {
  const { clock, target, watches, watch, revoke } = await startWatches(t);
  const notices: unknown[] = [];
  void watch().then((notice) => notices.push(notice));
  for (const change of [() => undefined, revoke]) {
    await change();
    watches.changed(target.queue_uid);
    await clock.advance(50);
  }
  t.is(notices.length, 1);
});

test('a watch that ends at once for a caller that has gone frees its place only once', async (t) => {
  const { store, watch, revoke } = await startWatches(t);
  await revoke();
  const caller = new SingleCaller();
  caller.leave();
  await watch(caller);
  Object.assign(store.queues.context.options.wait_limits, { waits_max: 0 });
  t.throws(() => watch(), { message: /too many leases/ });
});
