import test from 'ava';
import { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import { deploy, waitForReadyz } from '../fixture.js';

test.serial(
  'one replica of three refuses requests and reports why, and serves again once a second one is back',
  async (t) => {
    // `ledger` compares the items acknowledged to the producer with the items that consumers received.
    const { cluster, load, ledger } = await deploy(t, { consumers: 0 });
    await load.run(100);
    await Promise.all([cluster.stores[1]?.kill(), cluster.stores[2]?.kill()]);
    t.true(await cluster.storeLogged(0, 'MASTERSTAT: ERR: Propose err. paxos_ret 404'));
    // The log line may date from start-up, so check the current state too.
    t.true(await waitForReadyz(cluster, 0, /^group 0 without a master/));
    const client = new RpcClient();
    t.teardown(() => client.close());
    // An encoded GetRequest for queue 0 of store 1 in topic 1000. The expected result, 10105, is NO_MASTER.
    const body = Buffer.from([0x08, 0xe8, 0x07, 0x10, 0x01, 0x18, 0x00, 0x28, 0x0a, 0x38, 0x01]);
    const refused = await client.call(cluster.storeAddress(0), 'store', 'Get', body);
    t.is(refused.result, 10105);
    cluster.stores[1]?.start();
    await cluster.storeReady(1);
    await load.run(100);
    t.is(ledger.balance().acknowledged, 200);
  },
);
