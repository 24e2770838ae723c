/**
 * The clients against fake servers that behave like those of the C++ original, whose replies to writes lack the new
 * version, and which give all items of an Add one cursor.
 */
import test, { type ExecutionContext } from 'ava';
import { LockClient } from '../../src/ts/lock_client/lock_client.js';
import { encode } from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { MasterClient } from '../../src/ts/rpc/client/master_client.js';
import { StoreClient } from '../../src/ts/store_client/store_client.js';
import { deploy, TOPIC_ID } from '../support/deployment.js';
import { like } from '../support/like.js';
import { type Answer, OriginalLocks, originalServer } from '../support/original_server.js';
import { TEST_TIMEOUT_MS } from '../support/waiting.js';

const LEASE = { lease_ms: 600_000 };

async function open(t: ExecutionContext, answer: Answer): Promise<LockClient> {
  const { global_config_path } = await deploy(t, { lock_addrs: [{ ...(await originalServer(t, answer)) }] });
  const locks = await LockClient.open({ global_config_path, timeout_ms: TEST_TIMEOUT_MS });
  t.teardown(() => locks.close());
  return locks;
}

test('compare-and-swap works with the real versions of a C++ lock server', async (t) => {
  const table = new OriginalLocks();
  const locks = await open(t, table.answer);
  t.is(await locks.compareAndSwap('k', 5n, 'a'), null, 'a missing key has version 0');
  const first = await locks.set('k', 'a');
  t.is(first, 107n);
  t.is(await locks.compareAndSwap('k', first, 'b'), 114n);
  t.is(await locks.compareAndSwap('k', first, 'c'), null);
  t.true(await locks.delete('k', { expected: 114n }));
  t.is(await locks.compareAndSwap('k', 114n, 'c'), null);
  t.is(table.records.size, 0);
});

test('the fencing tokens of a C++ lock server rise from holder to holder', async (t) => {
  const table = new OriginalLocks();
  const locks = await open(t, table.answer);
  const first = await locks.acquire('k', LEASE);
  t.is(first.token, 107n);
  t.is(await locks.tryAcquire('k', LEASE), null);
  await first.release();
  t.is((await locks.acquire('k', LEASE)).token, 121n);
});

test('a write whose version was overwritten before it could be read is UNSUPPORTED', async (t) => {
  const table = new OriginalLocks();
  const locks = await open(t, (method, body) => {
    const other = { key: 'k', value: Buffer.from('other'), version: 2n ** 64n - 1n, lease_time_ms: 1n };
    if (method === 'GetString') table.write(other);
    return table.answer(method, body);
  });
  like(t, await t.throwsAsync(locks.set('k', 'a')), { code: 'UNSUPPORTED', outcome_unknown: true });
  table.records.clear();
  t.is(await locks.tryAcquire('k', LEASE), null);
});

test('the items of an Add share one cursor on a C++ store, and get one each on other stores', async (t) => {
  const body = encode('AddResponse', { cursor_id: 41n, redirect_addr: {} });
  const original = await originalServer(t, () => ({ result: RetCode.OK, body }));
  const { store } = await deploy(t);
  const rpc = new RpcClient({ connect_timeout_ms: TEST_TIMEOUT_MS, socket_timeout_ms: TEST_TIMEOUT_MS });
  t.teardown(() => rpc.close());
  const items = ['a', 'b'].map((text) => encode('QItem', { buffer: Buffer.from(text) }));
  const cursors = [[original], store.addrs].map(async (addrs) => {
    const route = { topic_id: TOPIC_ID, store_id: 1, queue_id: 0, addrs };
    return (await new StoreClient(new MasterClient(rpc)).add(route, items)).cursors;
  });
  t.deepEqual(await Promise.all(cursors), [
    [41n, 41n],
    [1n, 2n],
  ]);
});
