/** Open clients apply changes to their configuration files. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { config_events } from '../../src/ts/config/watch.js';
import { LockClient } from '../../src/ts/lock_client/lock_client.js';
import { DeadLetters } from '../../src/ts/producer/dead_letter_client.js';
import { Producer } from '../../src/ts/producer/producer.js';
import { encode } from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { type Deployment, deploy, TOPIC_ID } from '../support/deployment.js';
import { FakeStore } from '../support/fake_store.js';
import { OriginalLocks, originalServer } from '../support/original_server.js';
import { LONG_PRODUCER_TIMEOUTS, TEST_TIMEOUT_MS, until } from '../support/waiting.js';

const NO_LETTERS = { result: RetCode.OK, body: [encode('DeadLettersResponse', { groups: 1, led_group_ids: [0] })] };

/** Runs `change` and waits until `clients` clients have reloaded the configuration. */
async function changeAndAwaitReload(
  { global_config_path }: Deployment,
  clients: number,
  change: () => void,
): Promise<void> {
  let reloads = 0;
  const unsubscribe = config_events.reload.subscribe(({ config }) => {
    if (config === global_config_path) reloads += 1;
  });
  change();
  await until('the clients have reloaded', () => reloads >= clients);
  unsubscribe();
}

/** Adds a second topic, with a store of its own, as the first entry of the global configuration. */
function addTopic({ folder, global_config_path }: Deployment): void {
  const write = (name: string, content: unknown): string => {
    writeFileSync(join(folder, name), JSON.stringify(content));
    return join(folder, name);
  };
  const topic_id = TOPIC_ID - 1;
  const topic = JSON.parse(readFileSync(join(folder, 'etc', 'topic.conf'), 'utf8'));
  const stores = [{ store_id: 1, scale: 100, addrs: [{ ip: '127.0.0.1', port: 1, paxos_port: 2 }] }];
  const added = {
    topic_id,
    topic_name: 'added',
    topic_config_path: write('added_topic.conf', { ...topic, topic: { ...topic.topic, topic_id } }),
    store_config_path: write('added_store.conf', { stores }),
  };
  const { topic_infos } = JSON.parse(readFileSync(global_config_path, 'utf8'));
  write('etc/globalconfig.conf', { topic_infos: [added, ...topic_infos] });
}

test('LockClient and DeadLetters follow servers to new addresses', async (t) => {
  const table = new OriginalLocks();
  let has_moved = false;
  // `originalServer` imitates a server of the C++ original (WeChat's PhxQueue).
  const old_addr = await originalServer(t, (method, body) =>
    has_moved ? { result: RetCode.NO_MASTER, body: new Uint8Array() } : table.answer(method, body),
  );
  const deployment = await deploy(t, { lock_addrs: [{ ...old_addr }] });
  const { global_config_path, store, configure } = deployment;
  const locks = await LockClient.open({ global_config_path, timeout_ms: TEST_TIMEOUT_MS });
  const letters = new DeadLetters({ global_config_path, failover_wait_ms: TEST_TIMEOUT_MS });
  t.teardown(() => Promise.all([locks.close(), letters.close()]).then(() => undefined));
  const lock = await locks.acquire('k', { lease_ms: 600_000 });

  const new_store = await FakeStore.start();
  t.teardown(() => new_store.stop());
  new_store.operatorAnswer = () => NO_LETTERS;
  store.addrs.splice(0, store.addrs.length, ...new_store.addrs);
  const lock_addrs = [{ ...(await originalServer(t, table.answer)) }];
  has_moved = true;
  await changeAndAwaitReload(deployment, 2, () => configure({ lock_addrs }));
  await lock.release();
  t.is(table.records.size, 0);
  t.deepEqual(await letters.list(1), []);
});

test('open clients keep their topic when another one is added', async (t) => {
  const deployment = await deploy(t, { lock_addrs: [{ ...(await originalServer(t, new OriginalLocks().answer)) }] });
  const { global_config_path, store } = deployment;
  store.operatorAnswer = () => NO_LETTERS;
  const producer = new Producer({ global_config_path, ...LONG_PRODUCER_TIMEOUTS });
  const locks = await LockClient.open({ global_config_path, timeout_ms: TEST_TIMEOUT_MS });
  const letters = new DeadLetters({ global_config_path, failover_wait_ms: TEST_TIMEOUT_MS });
  t.teardown(() => Promise.all([producer.close(), locks.close(), letters.close()]).then(() => undefined));
  await changeAndAwaitReload(deployment, 3, () => addTopic(deployment));
  await producer.enqueue({ pub_id: 1, handle_id: 1, buffer: 'x' });
  t.deepEqual(store.texts(0), ['x']);
  t.is(await locks.get('k'), null);
  t.deepEqual(await letters.list(1), []);
});

test('an open LockClient keeps its lock servers when a lock with a lower id is added', async (t) => {
  const [kept, added] = [new OriginalLocks(), new OriginalLocks()];
  const first = { lock_id: 2, addrs: [await originalServer(t, kept.answer)] };
  const second = { lock_id: 1, addrs: [await originalServer(t, added.answer)] };
  const deployment = await deploy(t);
  const list = (...locks: object[]) =>
    writeFileSync(join(deployment.folder, 'etc', 'lock.conf'), JSON.stringify({ locks }));
  list(first);
  const locks = await LockClient.open({
    global_config_path: deployment.global_config_path,
    timeout_ms: TEST_TIMEOUT_MS,
  });
  t.teardown(() => locks.close());
  await changeAndAwaitReload(deployment, 1, () => list(second, first));
  await locks.set('k', 'v');
  t.deepEqual([kept.records.size, added.records.size], [1, 0]);
});
