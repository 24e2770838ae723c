import test from 'ava';
import { startVirtual } from '../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from './fixture.js';

for (const partitions of [1, 4]) {
  test(`a receive finds a tenant that is within its rate before any tick, with ${partitions} partitions`, async (t) => {
    const { clock, client, store, run } = startVirtual(t);
    await run(client.catalog.createQueue('jobs', { partitions, tenant_rate_per_s: 8 }));
    store.log.refuse('tick');
    for (let round = 0; round < 20; round += 1) {
      await run(sendAll(client, 'jobs', message('report', { tenant: 'acme' })));
      const received = await run(client.receive('jobs'));
      t.is(received.length, 1, `round ${round}`);
      await run(client.leases.ack('jobs', receiptsOf(received)));
      await clock.advance(250);
    }
  });
}

test("the later messages of a key count against their tenant's rate", async (t) => {
  const { client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs', { tenant_rate_per_s: 1 }));
  await run(sendAll(client, 'jobs', ...['a', 'b', 'c'].map((body) => message(body, { tenant: 'acme', key: 'k' }))));
  t.is((await run(client.receive('jobs', { max: 3, per_key: 3 }))).length, 1);
});

test("a receive from a paused group proposes nothing, even after a tenant's rate limit has ended", async (t) => {
  const { clock, client, store, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs', { tenant_rate_per_s: 1 }));
  store.log.refuse('tick');
  await run(sendAll(client, 'jobs', ...['a', 'b'].map((body) => message(body, { tenant: 'acme' }))));
  await run(client.receive('jobs'));
  await run(client.catalog.setPaused('jobs', 'default', true));
  await clock.advance(2_000);
  const before = store.log.count('lease');
  t.deepEqual([await run(client.receive('jobs')), store.log.count('lease')], [[], before]);
});
