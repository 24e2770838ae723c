/** Sends the store requests that QueueClient would never build. */
import test from 'ava';
import { decode, encode } from '../../../src/ts/protocol/messages.js';
import { FIRST_PARTITION_NUMBER } from '../../../src/ts/protocol/queues/limits.js';
import { QUEUE_METHODS, type QueueMethod } from '../../../src/ts/protocol/queues/methods.js';
import { RetCode, retCodeName, TransportResult } from '../../../src/ts/protocol/ret_code.js';
import type { RpcReply } from '../../../src/ts/rpc/client/call.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { SEND_BODY_BYTES_MAX } from '../../../src/ts/store/host/service.js';
import { like } from '../../support/like.js';
import { fc } from '../../support/seeded.js';
import { IS_SOAK } from '../../support/tiers.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { addBody, testItem } from '../requests.js';
import { bodiesOf, message, sendAll } from './fixture.js';
import { changesOf, prepareRequests } from './raw_requests.js';
import { shareStore } from './shared_store.js';

const store = shareStore();
const rpc = new RpcClient({ connect_timeout_ms: TEST_TIMEOUT_MS, socket_timeout_ms: TEST_TIMEOUT_MS });
test.after.always(() => rpc.close());

/** Waits out NO_MASTER as a client must, because a stall of the process outlasts the lease even of a single replica. */
async function call(method: string, body: Uint8Array): Promise<RpcReply> {
  let reply!: RpcReply;
  await until('the store has a master', async () => {
    reply = await rpc.call(store.cluster.addresses[0] ?? { ip: '127.0.0.1', port: 0 }, 'store', method, body);
    return reply.result !== RetCode.NO_MASTER;
  });
  return reply;
}

/** Resolves to the reason of a QueueError, or else to the name of the return code. */
async function outcomeOf(method: QueueMethod, request: object): Promise<string> {
  const bytes = request instanceof Uint8Array ? request : encode(QUEUE_METHODS[method].request, request);
  const { result, body } = await call(method, bytes);
  if (result === TransportResult.BAD_REQUEST) return 'BAD_REQUEST';
  if (result === RetCode.QUEUE) return decode('QueueFailure', body).reason;
  return result === RetCode.OK ? 'OK' : retCodeName(result);
}

const validRequests = async () => prepareRequests(store.client, await store.newQueue(), call);

const METHODS = Object.keys(QUEUE_METHODS) as QueueMethod[];
const RUNS = IS_SOAK ? 1_000 : 12;

test.serial('Add and Get refuse the number of a partition', async (t) => {
  const { name, target } = await validRequests();
  t.true((target.queue_id ?? 0) >= FIRST_PARTITION_NUMBER);
  const get = encode('GetRequest', { ...target, consumer_group_id: 1, limit: 10 });
  t.is((await call('Add', addBody(target.queue_id ?? 0, [testItem('a')]))).result, RetCode.RANGE_PUB);
  t.is((await call('Get', get)).result, RetCode.RANGE_PUB);
  like(t, await store.client.admin.stats(name), { sent: 4 });
});

test.serial('the store checks the limits of a send itself', async (t) => {
  const { name, target } = await validRequests();
  const send = (fields: object) => outcomeOf('Send', { target, messages: [{}, {}], ...fields });
  t.is(await send({ messages: [{ body: new Uint8Array(2 ** 20 + 1) }] }), 'message_too_large');
  t.is(await send({ messages: Array(9).fill({ body: new Uint8Array(2 ** 20) }) }), 'request_too_large');
  t.is(await send({ messages: Array(1_001).fill({}) }), 'request_too_large');
  t.is(await send({ messages: [{ key: 'k'.repeat(257) }] }), 'invalid_argument');
  t.is(await send({ producer_id: 1n, sequences: [2, 2] }), 'invalid_argument');
  t.is(await send({ producer_id: 1n, sequences: [1] }), 'invalid_argument');
  t.is(await send({ target: { ...target, cluster_id: 1 } }), 'wrong_store');
  t.is((await call('Send', new Uint8Array(SEND_BODY_BYTES_MAX + 1))).result, RetCode.SIZE_TOO_LARGE);
  like(t, await store.client.admin.stats(name), { sent: 4 });
});

test.serial('the store checks the messages of an ack and the numbers of a source itself', async (t) => {
  const { name, target } = await validRequests();
  const valid = { queue_uid: target.queue_uid, queue: name, record: encode('QueueMessage', message('a')) };
  const ack = (send: object, fields: object = {}) => {
    const settlement = { action: 1, ids: [2], leases: [2] };
    return outcomeOf('Settle', { target, settlement, send_counts: [1], sends: [{ ...valid, ...send }], ...fields });
  };
  const invalid = [{ key: 'k'.repeat(257) }, { priority: 10 }, { deliver_at_ms: 2 ** 50 }];
  for (const fields of invalid) t.is(await ack({ record: encode('QueueMessage', fields) }), 'invalid_argument');
  for (const send of [{ queue: '' }, { queue_uid: 0 }, { partition: 64 }]) t.is(await ack(send), 'invalid_argument');
  for (const send_counts of [[], [2], [1, 0]]) t.is(await ack({}, { send_counts }), 'invalid_argument');
  t.is(await ack({}, { settlement: { action: 2, ids: [2], leases: [2] } }), 'invalid_argument');
  t.is(await ack({}, { sends: Array(100_001).fill({ queue: 'q' }) }), 'request_too_large');
  for (const source of [{ id: '' }, { last_sequence: 4 }, { previous_sequence: 5 }, { last_sequence: 2 ** 63 }]) {
    const durable_source = { id: 's', last_sequence: 5, ...source };
    t.is(await outcomeOf('Send', { target, messages: [{}], sequences: [5], durable_source }), 'invalid_argument');
  }
  like(t, await store.client.admin.stats(name), { sent: 4, waiting_sends: 0, groups: [{ acknowledged: 0 }] });
});

test.serial('refuses a request with too many elements before it decodes them', async (t) => {
  // Each request ends in a truncated field, so an attempt to decode it would give BAD_REQUEST.
  const repeat = (element: number[], count: number) => Buffer.alloc(element.length * count, Buffer.from(element));
  const truncated = Buffer.of(0x0a, 0x7f);
  const headers = encode('SendRequest', { messages: [{ headers: Array(8_193).fill({}) }] });
  const sequences = Buffer.concat([Buffer.of(0x22, 0x80, 0x80, 0x40), Buffer.alloc(2 ** 20, 1)]);
  const bodies: [QueueMethod, Uint8Array][] = [
    ['Send', repeat([0x12, 0], 8_000_000)],
    ['Send', Buffer.concat(Array(200).fill(headers))],
    ['Send', repeat([0x20, 1], 1_000_000)],
    ['Send', sequences],
    ['CreateQueue', repeat([0x22, 0], 1_000_000)],
  ];
  for (const [method, body] of bodies)
    t.is(await outcomeOf(method, Buffer.concat([body, truncated])), 'request_too_large');
});

test.serial('the catalog stores only the overrides that a group lists', async (t) => {
  const { name, target } = await validRequests();
  const values = { lease_ms: 7, tags: [{ name: 'unlisted', value: 'x'.repeat(50_000) }] };
  const group = { name: 'new', overrides: { values, fields: Array(1_000).fill('lease_ms') } };
  t.is(await outcomeOf('PutGroup', { target, queue: name, group }), 'OK');
  const { overrides } = (await store.client.catalog.getQueue(name)).groups[1] ?? {};
  t.deepEqual([overrides?.fields, overrides?.values?.lease_ms, overrides?.values?.tags], [['lease_ms'], 7, []]);
});

// These come before the odd fields, which can close partitions that later queues would use.
test.serial('no method accepts a request without a target, or fails on corrupted bytes', async (t) => {
  const { requests } = await validRequests();
  for (const method of METHODS) t.is(await outcomeOf(method, {}), 'invalid_argument');
  const methods = METHODS.filter(
    (method) => !['ClosePartition', 'InstallPartition', 'Watch', 'Subscribe'].includes(method),
  );
  const property = fc.asyncProperty(
    fc.constantFrom(...methods),
    fc.nat(),
    fc.nat(255),
    fc.boolean(),
    async (method, at, byte, cuts) => {
      const bytes = Buffer.from(encode(QUEUE_METHODS[method].request, requests[method]));
      bytes[at % bytes.length] = byte;
      t.regex(
        await outcomeOf(method, cuts ? bytes.subarray(0, at % bytes.length) : bytes),
        /^(OK|BAD_REQUEST|[a-z_]+)$/,
      );
    },
  );
  await fc.assert(property, { numRuns: 5 * RUNS, endOnFailure: true });
});

test.serial(
  'odd and missing fields get a typed answer from every method, and the store restarts afterwards',
  async (t) => {
    const { client, cluster } = store;
    const bystander = await store.newQueue();
    await sendAll(client, bystander, message('untouched'));
    const prepared = [];
    for (const method of METHODS) prepared.push({ method, valid: (await validRequests()).requests[method] });
    for (const { method, valid } of prepared) {
      const changes = fc.constantFrom(...changesOf(QUEUE_METHODS[method].request, valid));
      const property = fc.asyncProperty(fc.array(changes, { minLength: 1, maxLength: 2 }), async (chosen) => {
        const request = chosen.reduce((changed, change) => change.apply(changed), valid);
        // A valid watch of a minute, or a valid close of the bystander, would only hinder the test.
        const { wait_ms = 0, target } = request as { wait_ms?: number; target?: { queue_uid?: number } };
        fc.pre(wait_ms !== 1_001 && (method !== 'ClosePartition' || ![1, 2].includes(target?.queue_uid ?? 0)));
        t.regex(
          await outcomeOf(method, request),
          /^(OK|BAD_REQUEST|[a-z_]+)$/,
          `${method} ${JSON.stringify(request, (_, value) => (typeof value === 'bigint' ? String(value) : value))}`,
        );
      });
      await fc.assert(property, { numRuns: RUNS, endOnFailure: true });
    }
    // The first restart applies the commands again, and the second loads a checkpoint if the shutdown wrote one.
    await cluster.haltAll();
    await cluster.startAll();
    await cluster.close();
    await cluster.startAll();
    t.deepEqual(bodiesOf(await client.receive(bystander)), ['untouched']);
    t.deepEqual(cluster.fatal, []);
  },
);
