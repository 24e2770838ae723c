/**
 * Tests the lock protocol over raw connections, including requests captured from C++ clients. The protocol calls a
 * plain key-value entry a "string", as in SetString.
 */
import test, { type ExecutionContext } from 'ava';
import { UINT64_MAX } from '../../src/ts/protocol/limits.js';
import { decode, encode, type Init, type LockInfo, type StringInfo } from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { capturedExchanges } from '../fixtures/wire.js';
import { like } from '../support/like.js';
import { RawConnection, type RawReply, request } from '../support/raw_connection.js';
import { LOCK_ID, LockCluster, TOPIC_ID } from './lock_fixture.js';

/** A long lease, because these tests do not retry if a busy machine causes an election. */
const LONG_LEASE = { lock_paxos_master_lease: 5_000 };
const FORCE = UINT64_MAX;
const FOREVER = UINT64_MAX;
const DESTINATION = { topic_id: TOPIC_ID, lock_id: LOCK_ID };

/** Calls the lock methods over one raw connection. */
class Client {
  readonly connection: RawConnection;

  constructor(connection: RawConnection) {
    this.connection = connection;
  }

  static async open(t: ExecutionContext, cluster: LockCluster, replica = 0): Promise<Client> {
    const connection = await RawConnection.open(cluster.addresses[replica]?.port ?? 0);
    t.teardown(() => connection.close());
    return new Client(connection);
  }

  async result(method: string, body: Uint8Array | string): Promise<number> {
    return resultOf(await this.connection.exchange(request(`lock/${method}`, body)));
  }

  set(info: Init<StringInfo>): Promise<number> {
    return this.result('SetString', encode('SetStringRequest', { ...DESTINATION, string_info: info }));
  }

  delete(key: string, version: bigint): Promise<number> {
    return this.result(
      'DeleteString',
      encode('DeleteStringRequest', { ...DESTINATION, string_key_info: { key, version } }),
    );
  }

  acquire(lock_key: string, client_id: string, version: bigint, lease_time_ms: bigint): Promise<number> {
    const lock_info = { lock_key, client_id, version, lease_time_ms };
    return this.result('AcquireLock', encode('AcquireLockRequest', { ...DESTINATION, lock_info }));
  }

  async get(key: string): Promise<[number, StringInfo | undefined]> {
    const body = encode('GetStringRequest', { ...DESTINATION, key });
    const reply = await this.connection.exchange(request('lock/GetString', body));
    return [resultOf(reply), decode('GetStringResponse', reply.body).string_info];
  }

  async info(lock_key: string): Promise<[number, LockInfo | undefined]> {
    const body = encode('GetLockInfoRequest', { ...DESTINATION, lock_key });
    const reply = await this.connection.exchange(request('lock/GetLockInfo', body));
    return [resultOf(reply), decode('GetLockInfoResponse', reply.body).lock_info];
  }
}

function resultOf(reply: RawReply): number {
  return Number(reply.headers.get('x-phxrpc-result'));
}

async function single(t: ExecutionContext, groups = 1): Promise<Client> {
  return Client.open(t, await LockCluster.start(t, { replicas: 1, groups, topic: LONG_LEASE }));
}

test('answers captured C++ client requests with the same bytes as the C++ server', async (t) => {
  const cluster = await LockCluster.start(t, { replicas: 1, topic: LONG_LEASE });
  const served = capturedExchanges().filter(
    ({ uri, result }) => uri.includes('/lock/') && result !== RetCode.NOT_MASTER,
  );
  t.deepEqual(
    served.map(({ uri }) => uri.slice(uri.lastIndexOf('/') + 1)),
    ['PHXEcho', 'SetString', 'GetString', 'DeleteString', 'GetLockInfo', 'AcquireLock', 'AcquireLock', 'GetLockInfo'],
  );
  for (const { uri, request: bytes, response_body, result } of served) {
    // Not all of the captured clients keep their connection.
    const { connection } = await Client.open(t, cluster);
    const reply = await connection.exchange(bytes);
    t.regex(reply.status_line, /^HTTP\/1\.[01] 200 /);
    t.is(resultOf(reply), result, uri);
    // This server numbers versions by counting writes, while the C++ original uses Paxos instance numbers. Replace the
    // captured versions 73 and 75 (0x49 and 0x4b) by 1 and 3.
    const expected = response_body.toString('hex').replace('1049', '1001').replace('104b', '1003');
    t.is(reply.body.toString('hex'), expected, uri);
  }
});

test('a follower sends clients to the master, with the captured bytes', async (t) => {
  // The long interval keeps the leader balancer from moving the group during the test.
  const topic = { ...LONG_LEASE, lock_adjust_master_rate_time_interval_s: 3_600 };
  const cluster = await LockCluster.start(t, { replicas: 3, topic });
  const master = await cluster.master();
  const redirected = capturedExchanges().filter(
    ({ uri, result }) => uri.includes('/lock/') && result === RetCode.NOT_MASTER,
  );
  t.is(redirected.length, 5);
  for (const { uri, request: bytes } of redirected) {
    const follower = await Client.open(t, cluster, (master + 1) % 3);
    const reply = await follower.connection.exchange(bytes);
    t.is(resultOf(reply), RetCode.NOT_MASTER, uri);
    // The captured addresses have other ports; all else is the same.
    const expected = encode('SetStringResponse', { redirect_addr: cluster.addresses[master] });
    t.is(reply.body.toString('hex'), Buffer.from(expected).toString('hex'), uri);
  }
});

test('returns NO_MASTER without a majority', async (t) => {
  const cluster = await LockCluster.prepare(t, { replicas: 3 });
  await cluster.startOne(0);
  const client = await Client.open(t, cluster);
  t.deepEqual(await client.get('k'), [RetCode.NO_MASTER, undefined]);
  t.is(await client.set({ key: 'k', lease_time_ms: FOREVER }), RetCode.NO_MASTER);
});

test('strings support compare-and-swap and forced writes, and a lease of 0 deletes', async (t) => {
  const client = await single(t);
  const value = Buffer.from([0, 1, 255]);
  t.deepEqual(await client.get('k'), [RetCode.KEY_NOT_EXIST, undefined]);
  t.is(await client.set({ key: 'k', version: 0n, value, lease_time_ms: FOREVER }), RetCode.OK);
  const expected = { key: 'k', version: 1n, value, lease_time_ms: FOREVER };
  t.deepEqual(await client.get('k'), [RetCode.OK, expected]);
  t.is(await client.set({ key: 'k', version: 2n, value, lease_time_ms: FOREVER }), RetCode.VERSION_NOT_EQUAL);
  t.is(await client.set({ key: 'k', version: 1n, value, lease_time_ms: 60_000n }), RetCode.OK);
  t.is(await client.set({ key: 'k', version: FORCE, value, lease_time_ms: 60_000n }), RetCode.OK);
  t.deepEqual(await client.get('k'), [RetCode.OK, { ...expected, version: 3n, lease_time_ms: 60_000n }]);
  t.is(await client.delete('k', 2n), RetCode.VERSION_NOT_EQUAL);
  t.is(await client.set({ key: 'k', version: 3n, value }), RetCode.OK);
  t.deepEqual(await client.get('k'), [RetCode.KEY_NOT_EXIST, undefined]);
  t.is(await client.delete('k', 3n), RetCode.OK);
});

test('supports the lock sequence of the C++ consumer: read, acquire, lose a race, renew, release', async (t) => {
  const client = await single(t);
  t.deepEqual(await client.info('1000-1-1-0'), [RetCode.KEY_NOT_EXIST, undefined]);
  t.is(await client.acquire('1000-1-1-0', 'a', 0n, 60_000n), RetCode.OK);
  t.is(
    await client.acquire('1000-1-1-0', 'b', 0n, 60_000n),
    RetCode.VERSION_NOT_EQUAL,
    'b also read no lock, but a was first',
  );
  const held = { lock_key: '', version: 1n, client_id: 'a', lease_time_ms: 60_000n };
  t.deepEqual(await client.info('1000-1-1-0'), [RetCode.OK, held]);
  t.is(await client.acquire('1000-1-1-0', 'b', 1n, 60_000n), RetCode.ACQUIRE_LOCK_FAIL);
  t.is(await client.acquire('1000-1-1-0', 'b', 1n, 0n), RetCode.ACQUIRE_LOCK_FAIL);
  t.is(await client.acquire('1000-1-1-0', 'a', 1n, 60_000n), RetCode.OK);
  t.is(await client.acquire('1000-1-1-0', 'a', 2n, 0n), RetCode.OK);
  t.deepEqual(await client.info('1000-1-1-0'), [RetCode.KEY_NOT_EXIST, undefined]);
  t.is(await client.acquire('1000-1-1-0', 'b', 2n, FOREVER), RetCode.OK);
  t.deepEqual(await client.info('1000-1-1-0'), [
    RetCode.OK,
    { lock_key: '', version: 4n, client_id: 'b', lease_time_ms: FOREVER },
  ]);
});

test('a key whose lease has expired counts as missing, and another client can acquire it', async (t) => {
  const cluster = await LockCluster.start(t, { replicas: 1, topic: LONG_LEASE });
  const client = await Client.open(t, cluster);
  t.is(await client.acquire('k', 'a', 0n, 50n), RetCode.OK);
  await cluster.until('the lease expires', async () => (await client.info('k'))[0] === RetCode.KEY_NOT_EXIST);
  t.is(await client.acquire('k', 'b', 1n, 50n), RetCode.OK);
  await cluster.until(
    'client c gets the lock',
    async () => (await client.acquire('k', 'c', 0n, 60_000n)) === RetCode.OK,
  );
  t.is((await client.info('k'))[1]?.client_id, 'c');
  t.is(await client.set({ key: 's', version: 0n, lease_time_ms: 50n }), RetCode.OK);
  await cluster.until('the string expires', async () => (await client.get('s'))[0] === RetCode.KEY_NOT_EXIST);
});

test('an exact request compares a missing key as version 0, and returns the new version', async (t) => {
  const { connection } = await single(t);
  const acquire = async (version: bigint): Promise<[number, bigint]> => {
    const lock_info = { lock_key: 'k', client_id: 'a', version, lease_time_ms: FOREVER };
    // With `exact`, a missing key counts as version 0. Without it, a missing key matches any expected version.
    const body = encode('AcquireLockRequest', { ...DESTINATION, lock_info, exact: true });
    const reply = await connection.exchange(request('lock/AcquireLock', body));
    return [resultOf(reply), decode('AcquireLockResponse', reply.body).version];
  };
  t.deepEqual(await acquire(7n), [RetCode.VERSION_NOT_EQUAL, 0n]);
  t.deepEqual(await acquire(0n), [RetCode.OK, 1n]);
  t.deepEqual(await acquire(1n), [RetCode.OK, 2n]);
});

test('strings and locks share one key space, and each can be read as the other', async (t) => {
  const client = await single(t);
  t.is(await client.acquire('k', 'me', 0n, FOREVER), RetCode.OK);
  t.is((await client.get('k'))[1]?.value.toString(), Buffer.from('me').toString());
  t.is(await client.set({ key: 'k', version: FORCE, value: Buffer.from('x'), lease_time_ms: FOREVER }), 10302);
  t.is(await client.delete('k', FORCE), RetCode.OK, 'this is how an operator breaks a lock');
  t.is(await client.set({ key: 'k', version: 0n, value: Buffer.from('x'), lease_time_ms: FOREVER }), RetCode.OK);
  like(t, (await client.info('k'))[1], { client_id: 'x', version: 3n });
});

test('each write gets its own version, even within one Paxos instance', async (t) => {
  const cluster = await LockCluster.start(t, { replicas: 1, topic: LONG_LEASE });
  const clients = await Promise.all(Array.from({ length: 20 }, () => Client.open(t, cluster)));
  await Promise.all(clients.map((client, i) => client.set({ key: `k${i}`, version: FORCE, lease_time_ms: FOREVER })));
  const versions = await Promise.all(clients.map(async (client, i) => (await client.get(`k${i}`))[1]?.version));
  t.is(new Set(versions).size, 20);
});

test('rejects invalid requests with the matching return code', async (t) => {
  const client = await single(t, 3);
  const string_info = { key: 'k', version: 0n, value: Buffer.from('v'), lease_time_ms: FOREVER };
  for (const [what, method, body, result] of [
    ['no protobuf', 'SetString', Buffer.from('ffffff', 'hex'), -22],
    ['nothing', 'SetString', encode('SetStringRequest', DESTINATION), RetCode.KEY],
    ['no key', 'GetString', encode('GetStringRequest', DESTINATION), RetCode.KEY],
    ['a long key', 'GetString', encode('GetStringRequest', { ...DESTINATION, key: 'ü'.repeat(2_049) }), RetCode.KEY],
    ['another topic', 'SetString', encode('SetStringRequest', { topic_id: 1, lock_id: 1, string_info }), -10102],
    ['another lock', 'SetString', encode('SetStringRequest', { topic_id: TOPIC_ID, lock_id: 2, string_info }), -10114],
    [
      'a large value',
      'SetString',
      encode('SetStringRequest', {
        ...DESTINATION,
        string_info: { ...string_info, value: Buffer.alloc(1024 * 1024 + 1) },
      }),
      RetCode.SIZE_TOO_LARGE,
    ],
    ['the largest key', 'GetString', encode('GetStringRequest', { ...DESTINATION, key: 'ü'.repeat(2_048) }), 10104],
  ] as const) {
    t.is(await client.result(method, body), result, what);
  }
});
