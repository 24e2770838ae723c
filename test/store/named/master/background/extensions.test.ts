import test from 'ava';
import { startVirtual } from '../../../../support/virtual_store.js';
import { message, receiptsOf, receiveAll, sendAll } from '../../fixture.js';

for (const first_ms of [2_000, 20_000]) {
  const effect = first_ms < 10_000 ? 'shortened' : 'lengthened';
  test(`a late duplicate of an extension that ${effect} a lease does not undo a later extension`, async (t) => {
    const { cluster, clock, client, run } = startVirtual(t);
    await run(client.catalog.createQueue('jobs', { lease_ms: 10_000 }));
    await run(sendAll(client, 'jobs', message('a')));
    const receipts = receiptsOf(await run(receiveAll(client, 'jobs', 1)));
    const remainingMs = () => {
      const [store] = cluster.stores;
      return (store?.partition('jobs').group(1).next_due_ms ?? 0) - (store?.state.clock_ms ?? 0);
    };

    const { call } = cluster.rpc;
    const requests: Parameters<typeof call>[] = [];
    cluster.rpc.call = (...request) => {
      requests.push(request);
      return call(...request);
    };
    t.deepEqual(await run(client.leases.extend('jobs', receipts, { lease_ms: first_ms })), [null]);
    t.is(remainingMs(), first_ms);
    cluster.rpc.call = call;

    await run(client.leases.extend('jobs', receipts, { lease_ms: 60_000 }));
    for (const request of requests) await run(call(...request));
    await clock.advance(30_000);
    t.deepEqual(await run(client.receive('jobs')), []);
  });
}
