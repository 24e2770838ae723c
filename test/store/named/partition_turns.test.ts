import test from 'ava';
import { startVirtual } from '../../support/virtual_store.js';
import { message, sendAll } from './fixture.js';

test('receives without a wait reach a partition whose master always answers later than another', async (t) => {
  const { cluster, clock, client, run } = startVirtual(t);
  const distant = cluster.addStore(2);
  await run(client.catalog.createQueue('jobs', { partitions: 2 }));
  await run(sendAll(client, 'jobs', ...Array.from({ length: 128 }, () => message('m'))));
  const { call } = cluster.rpc;
  cluster.rpc.call = async (addr, ...rest) => {
    if (addr.port === distant.store_id) await new Promise<void>((resolve) => clock.after(5, resolve));
    return call(addr, ...rest);
  };
  for (let left = 30; left > 0; left -= 1) await run(client.receive('jobs'));
  const leased = cluster.stores.map((store) => store.partition('jobs').group(1).unsettled.count);
  t.true(Math.min(...leased) >= 5, `the partitions have leased ${leased} messages`);
});
