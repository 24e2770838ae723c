/** Sends the store requests that QueueClient would never build. */
import test from 'ava';
import { SCHEMAS } from '../../../src/ts/protocol/generated/schemas.js';
import { decode, encode, type MessageName } from '../../../src/ts/protocol/messages.js';
import { ADMIN_GRANTS, digestOf, keyIdOf } from '../../../src/ts/protocol/queues/keys.js';
import { FIRST_PARTITION_NUMBER } from '../../../src/ts/protocol/queues/limits.js';
import { QUEUE_METHODS, type QueueMethod } from '../../../src/ts/protocol/queues/methods.js';
import { toPatch } from '../../../src/ts/protocol/queues/settings.js';
import { RetCode, retCodeName, TransportResult } from '../../../src/ts/protocol/ret_code.js';
import type { RpcReply } from '../../../src/ts/rpc/client/call.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { SEND_BODY_BYTES_MAX } from '../../../src/ts/store/named/service.js';
import { fc } from '../../support/seeded.js';
import { IS_FULL } from '../../support/tiers.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { addBody, TOPIC_ID, testItem } from '../requests.js';
import { bodiesOf, message, receiptsOf, sendAll } from './fixture.js';
import { definitionOf } from './schedules/fixture.js';
import { numbered, shareStore } from './shared_store.js';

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

/** Creates a queue with a dead letter, a lease and a backlog, and returns a valid request for every method. */
async function validRequests() {
  const { client } = store;
  const name = await store.newQueue();
  await sendAll(client, name, ...numbered(4).map((key) => message(key, { key })));
  await client.leases.nack(name, receiptsOf(await client.receive(name, { max: 2 })).slice(0, 1), { dead: true });
  const queue = await client.catalog.getQueue(name);
  const { queue_uid, cluster_id, partitions } = queue;
  const target = { topic_id: TOPIC_ID, ...partitions[0], queue_uid, cluster_id, group_id: 1 };
  const settings = toPatch({
    lease_ms: 5,
    max_attempts: 2,
    rate_per_s: 5,
    tenant_concurrency: 1,
    tenant_rate_per_s: 5,
    tags: [{ name: 'a', value: 'b' }],
  });
  const group = { name: 'default', paused: true, overrides: toPatch({ max_attempts: 1 }) };
  const headers = [{ name: 'h', value: Uint8Array.of(1), type: 't' }];
  const admin = { name: 'admin', digest: new Uint8Array(32), grants: ADMIN_GRANTS };
  const key = { ...admin, name, digest: digestOf(name), expires_at_ms: 2 ** 45, rate_per_s: 1 };
  await call('CreateKey', encode('CreateKeyRequest', { target, key: admin, is_first: true }));
  await client.schedules.put(name, 'yearly', definitionOf('yearly', { cron: '0 0 1 1 *' }));
  const requests: Record<QueueMethod, object> = {
    Send: {
      target,
      messages: [message('a', { key: 'k', headers, priority: 5, tenant: 't' })],
      producer_id: 1n,
      sequences: [1],
    },
    Lease: { target, max: 1, per_key: 1, lease_ms: 1, request_id: 'r' },
    Subscribe: { target, max: 1, per_key: 1, lease_ms: 1, request_id: 'r', wait_ms: 1, subscription_id: 's' },
    Unsubscribe: { target, request_id: 'r', subscription_id: 's' },
    Confirm: { target, leases: [1] },
    Watch: { target, queue_ids: [target.queue_id], wait_ms: 1 },
    Settle: { target, settlement: { action: 2, ids: [2], leases: [2], duration_ms: 1 } },
    ReplayGroup: { target, since_ms: 1 },
    PurgeGroup: { target },
    PurgeMatching: { target, tenant: 't', key: 'k', from: 1, before: 9 },
    ListTenants: { target, after: { ready: 9, hash: 1 }, limit: 2 },
    RedriveMessages: { target, ids: [1] },
    DropMessages: { target, all: true },
    CancelMessage: { target, id: 3 },
    FindMessage: { target, id: 1 },
    AwaitMessage: { target, id: 1, wait_ms: 1 },
    WatchLeases: { target, ids: [2], leases: [2], wait_ms: 1 },
    RescheduleMessage: { target, id: 4, delay_ms: 1 },
    AbortMessage: { target, id: 4, reason: 'r' },
    RecordStep: { target, id: 2, lease: 2, kind: 2, name: 's', timeout_ms: 1, first_index: 1, child_group_id: 1 },
    FailStep: { target, id: 2, lease: 2, name: 'f', value: '{}', after: 1, attempt: 1, delay_ms: 1, before: 's' },
    ContinueAsNew: { target, id: 2, lease: 2, value: '1', generation: 1 },
    SignalMessage: { target, id: 4, name: 's', value: '1', signal_id: 'i' },
    ListChildren: { target, id: 4, from: 1, limit: 2, finished: 1 },
    ReportChildren: { target, queue_uid, partition: 1, outcomes: [{ number: 1, child: { outcome: 'purged' } }] },
    CheckChildren: { target, queue_uid, partition: 1, numbers: [1], abort: [1] },
    GetOldestTime: { target },
    ReportSteps: { target, steps: [{ id: 2, lease: 2, name: 's' }] },
    GetActivity: { target },
    ListWaits: { target, from: 1 },
    SkipWaits: { target, waits: [{ group_id: 1, id: 4, due_ms: 1 }], step: 1, is_last: true },
    RecordRemoval: { target, redrive: true, removal: { dead_letter_queue: 'd', last_group_id: 1, count: 1 } },
    RemoveMatchingDead: { target, reason: 'r', ids: [1], progress: { from: 1, before: 9, step: 1 } },
    ReturnMessages: {
      target,
      origin: queue,
      groups: ['default'],
      reason: 'r',
      progress: { from: 1, before: 9, step: 1 },
    },
    ListWorkers: { target },
    ListMessages: { target, state: 'ready', limit: 2 },
    ListSources: { target, id: 's' },
    DeleteSource: { target, id: 's' },
    ListWaitingSends: { target, queue: name, after: 1, limit: 2 },
    DropWaitingSends: { target, queue: name, numbers: [1] },
    PutSchedule: { target, name: 'other', definition: definitionOf('other', { cron: '0 0 1 1 *' }) },
    GetSchedule: { target, name: 'yearly' },
    ListSchedules: { target, after: 'a', limit: 2 },
    PauseSchedule: { target, name: 'yearly', paused: true },
    RunSchedule: { target, name: 'yearly' },
    DeleteSchedule: { target, name: 'yearly' },
    CheckRun: { target, name: 'yearly', message: message('a', { key: 'k' }) },
    ReportWorkers: { target, workers: ['w'] },
    GetStats: { target },
    GetTotals: { target },
    ResetTime: { target },
    CheckQueues: { target, copies: [{ store_id: 1, queue_id: target.queue_id, cause: 'frozen' }], failed_stores: [1] },
    GetShare: { target },
    SetShare: { target, command: { round: 1, limit: 1, share: 1 } },
    TakeRate: { target, wanted: 1 },
    InstallPartition: { target, config: { queue: { ...queue, version: queue.version + 1 }, index: 0 } },
    ClosePartition: { target },
    ListPartitions: { target },
    StartMoves: { target, queue: name, stores: [1] },
    CancelMove: { target, id: 1 },
    CancelMoves: { target, ids: [1] },
    ListMoves: { target },
    ConfirmStores: { target },
    LocatePartition: { target, queue: name },
    MoveStep: { target, command: { step: 'thaw', epoch: 1 } },
    CopyPartition: { target, move: { queue_uid: queue.queue_uid, epoch: 1, bytes_per_s: 1_024 } },
    CreateQueue: { target, name: `${name}-new`, settings, groups: ['g'], has_groups: true },
    GetQueue: { target, name },
    UpdateQueue: { target, name, settings },
    DeleteQueue: { target, name },
    ListQueues: { target, limit: 2 },
    PutGroup: { target, queue: name, group },
    PauseGroup: { target, queue: name, group },
    DeleteGroup: { target, queue: name, group },
    SetPush: {
      target,
      queue: name,
      group: 'default',
      push: { url: 'http://127.0.0.1:1/', concurrency: 1, timeout_ms: 1, credentials: { headers: [{ name: 'a' }] } },
      random_secret: `whsec_${'A'.repeat(32)}`,
    },
    GetPush: { target, queue: name, group },
    ClaimPushes: { target, gateway: 'g', ports: [1], reports: [{ queue_uid: queue.queue_uid, group_id: 1 }] },
    CreateKey: { target, key },
    RevokeKey: { target, id: keyIdOf(key.digest), revoked_by: keyIdOf(admin.digest) },
    WatchKeys: { target, revision: 1, wait_ms: 1 },
  };
  return { name, target, requests };
}

const NUMBERS = [
  0,
  1,
  2,
  -1,
  -2,
  1_001,
  2 ** 30,
  2 ** 31 - 1,
  -(2 ** 31),
  2 ** 32 - 1,
  2 ** 53,
  2 ** 63,
  -(2 ** 63),
  Number.NaN,
];
const TEXTS = ['', 'default', 'dead', 'pub-1', 'pub-0', 'group-1', 'tags', '__proto__', '\ud800', 'x'.repeat(300)];

function oddValues(example: unknown): unknown[] {
  if (typeof example === 'number') return NUMBERS;
  if (typeof example === 'string') return TEXTS;
  if (typeof example === 'boolean') return [true, false];
  if (typeof example === 'bigint') return [0n, 2n ** 64n - 1n];
  return [new Uint8Array(0), new Uint8Array(2_000).fill(0xff)];
}

/** Every way to give one field of a message, at any depth, an odd value or to leave it out. */
function changesOf(name: MessageName, valid: object): ((message: object) => object)[] {
  const defaults: Record<string, unknown> = { ...decode(name, encode(name, valid)) };
  return SCHEMAS[name].fields.flatMap(([field, kind]) => {
    const example = defaults[field];
    const set = (value: unknown) => (message: object) => ({ ...message, [field]: value });
    const within = (wrap: (inner: object) => unknown, type: MessageName, inner: object = {}) =>
      changesOf(type, inner).map((change) => set(wrap(change(inner))));
    if (typeof kind === 'object' && 'one' in kind) {
      return [set(undefined), ...within((inner) => inner, kind.one, example as object | undefined)];
    }
    if (!Array.isArray(example)) return [undefined, ...oddValues(example)].map(set);
    const lengths = [set([]), set([...example, ...example])];
    if (typeof kind === 'object') return [...lengths, ...within((inner) => [inner], kind.list, example[0])];
    return [...lengths, ...oddValues(example[0] ?? (kind === 'i64' ? 0 : '')).map((value) => set([value]))];
  });
}

const METHODS = Object.keys(QUEUE_METHODS) as QueueMethod[];
const RUNS = IS_FULL ? 1_000 : 12;

test.serial('Add and Get refuse the number of a partition', async (t) => {
  const { name, target } = await validRequests();
  t.true((target.queue_id ?? 0) >= FIRST_PARTITION_NUMBER);
  const get = encode('GetRequest', { ...target, consumer_group_id: 1, limit: 10 });
  t.is((await call('Add', addBody(target.queue_id ?? 0, [testItem('a')]))).result, RetCode.RANGE_PUB);
  t.is((await call('Get', get)).result, RetCode.RANGE_PUB);
  t.like(await store.client.admin.stats(name), { sent: 4 });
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
  t.like(await store.client.admin.stats(name), { sent: 4 });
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
  t.like(await store.client.admin.stats(name), { sent: 4, waiting_sends: 0, groups: [{ acknowledged: 0 }] });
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
        const request = chosen.reduce((changed, change) => change(changed), valid);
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
