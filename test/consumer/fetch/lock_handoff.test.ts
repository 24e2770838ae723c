import test from 'ava';
import { Consumer } from '../../../src/ts/consumer/consumer.js';
import { LockCluster } from '../../lock/lock_fixture.js';
import { deploy } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';

/** Long enough that the lease cannot expire during the test, so only a release can free the lock. */
const LEASE_S = 600;

test('passes the lock of a stopping consumer to the next one at once, with a higher fencing token', async (t) => {
  const cluster = await LockCluster.start(t, { replicas: 1, topic: { lock_paxos_master_lease: 5_000 } });
  const options = {
    topic: { consumer_lock_lease_time_s: LEASE_S },
    consumer_groups: [{ consumer_group_id: 1, use_dynamic_scale: 0, skip_lock: 0 }],
    lock_addrs: cluster.addresses,
  };
  const { store, configure, global_config_path } = await deploy(t, options);
  const handled: { readonly port: number; readonly token: bigint }[] = [];
  /** Assigns the queue to the consumer at `port` and starts it. Running consumers do not reload the configuration. */
  const consume = (port: number): Consumer => {
    configure({ ...options, consumer_ports: [port] });
    const consumer = new Consumer({
      global_config_path,
      ip: '127.0.0.1',
      port,
      watch_config: false,
      log: () => undefined,
      handlers: {
        1: async (_item, { fence_token }) => {
          handled.push({ port, token: fence_token });
          return 'OK';
        },
      },
    });
    t.teardown(() => consumer.stop());
    consumer.start();
    return consumer;
  };

  const first = consume(8001);
  store.put(0, [queueItem('a')]);
  await store.until(() => store.acknowledged(0) === 1, 'the first consumer has acknowledged its item');
  const second = consume(8002);
  t.true(second.progress[0]?.waits_for_lock);
  await first.stop();
  store.put(0, [queueItem('b')]);
  await store.until(() => store.acknowledged(0) === 2, 'the second consumer has acknowledged its item');
  t.deepEqual(
    handled.map(({ port }) => port),
    [8001, 8002],
  );
  const [before = 0n, after = 0n] = handled.map(({ token }) => token);
  t.true(before > 0n && after > before);
});
