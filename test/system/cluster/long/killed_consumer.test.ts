import test from 'ava';
import { reconcile } from '../../../../src/ts/cli/store_tool/reconcile.js';
import { loadGlobalConfig } from '../../../../src/ts/config/global_config.js';
import { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import { assertBalanced, deploy, SETTLE_WITHIN_MS } from '../fixture.js';

const ITEMS = 3_000;

test.serial('consumers that are all killed resume after their last acknowledgement', async (t) => {
  // `ledger` compares the items acknowledged to the producer with the items that consumers received.
  const { cluster, ledger, load } = await deploy(t, { consumers: 2, nproc: 2 });
  const running = load.run(ITEMS);
  t.true(await ledger.reached(ITEMS / 4, SETTLE_WITHIN_MS));
  await Promise.all(cluster.consumers.map((consumer) => consumer.kill()));
  for (const consumer of cluster.consumers) consumer.start();
  await running;
  await assertBalanced(t, ledger, ITEMS);
  const client = new RpcClient();
  t.teardown(() => client.close());
  const [topic] = loadGlobalConfig(cluster.global_config_path).topics;
  const addresses = topic?.stores[0]?.addrs ?? [];
  t.is(addresses.length, 3);
  const lines: string[] = [];
  const code = await reconcile({ client, addresses, queue_id: null, print: (line) => lines.push(line) });
  t.log(lines.join('\n'));
  t.is(code, 0, 'the stores reconcile the appended items with the delivered ones');
});
