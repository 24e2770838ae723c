/** What a group's `concurrency` costs while more workers wait than it allows, in virtual time. */
import test from 'ava';
import { startVirtual } from '../../../../support/virtual_store.js';
import { message, sendAll } from '../../fixture.js';

const [LIMIT, WORKERS, ROUNDS] = [4, 30, 20];

for (const partitions of [1, 4]) {
  test(`a limit keeps all slots in use, and a freed one wakes one worker (partitions: ${partitions})`, async (t) => {
    const { cluster, clock, store, client, run } = startVirtual(t);
    await run(client.catalog.createQueue('q', { lease_ms: 3_600_000, concurrency: LIMIT, partitions }));
    await run(sendAll(client, 'q', ...Array.from({ length: 200 }, (_, at) => message('job', { key: `${at}` }))));
    const running: string[] = [];
    // Each worker has a gateway of its own, so only the store can choose among them.
    const receives = Array.from({ length: WORKERS }, async () => {
      for (const { receipt } of await cluster.connect().receive('q', { wait_ms: 60_000 })) running.push(receipt);
    });
    await clock.advance(100);
    let [calls, leases] = [0, 0];
    const { call } = cluster.rpc;
    cluster.rpc.call = (...request) => {
      calls += 1;
      return call(...request);
    };
    store.log.intercept = (operation) => {
      leases += Number(operation === 'lease');
    };
    for (let round = 0; round < ROUNDS; round += 1) {
      await run(client.leases.ack('q', running.splice(0, 1)));
      await clock.advance(10);
      t.is(running.length, LIMIT);
    }
    t.is(leases, ROUNDS);
    t.true(calls <= 5 * ROUNDS, `${calls} calls`);
    await run(Promise.all(receives));
  });
}
