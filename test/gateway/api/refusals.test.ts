/** What the routes answer in states that a running cluster rarely has. These tests need no store. */

import { mock } from 'node:test';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { PROCESS_ENVIRONMENT } from '../../../src/ts/common/time/environment.js';
import { BACKUP_ROUTE } from '../../../src/ts/gateway/api/cluster/backup_route.js';
import { ClusterLists } from '../../../src/ts/gateway/api/cluster/cluster_lists.js';
import { MEMBER_ROUTES } from '../../../src/ts/gateway/api/cluster/member_routes.js';
import type { ChangeOptions } from '../../../src/ts/gateway/api/exchange.js';
import { LISTING_LIMITS, Listings } from '../../../src/ts/gateway/api/messages/listings.js';
import { statusJson } from '../../../src/ts/gateway/api/messages/status_json.js';
import { MOVE_ROUTES } from '../../../src/ts/gateway/api/queues/move_routes.js';
import { readCounts } from '../../../src/ts/gateway/api/queues/queue_json.js';
import type { Call } from '../../../src/ts/gateway/api/route.js';
import { PubSender } from '../../../src/ts/gateway/api/sending/pub_sender.js';
import { KeyCaller } from '../../../src/ts/gateway/auth/caller.js';
import type { ClusterKeys } from '../../../src/ts/gateway/auth/cluster_keys.js';
import { keyRoutes } from '../../../src/ts/gateway/auth/key_routes.js';
import { probeRoutes } from '../../../src/ts/gateway/process/probe_routes.js';
import { MetricsPage } from '../../../src/ts/ops/metrics_page.js';
import { mapOfList } from '../../../src/ts/protocol/cluster_map.js';
import { encodeJson, listOfAddresses } from '../../../src/ts/protocol/member_list.js';
import { decode } from '../../../src/ts/protocol/messages.js';
import { QueueError } from '../../../src/ts/protocol/queues/errors.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import type { QueueClient } from '../../../src/ts/store_client/queues/queue_client.js';
import { like } from '../../support/like.js';

const OPEN = new AbortController().signal;
const QUEUE = decode('QueueEntry', Buffer.alloc(0));
const LIST = listOfAddresses('c1', ['127.0.0.1:1']);
const condition = () => ({ ok: true, reason: '' });
const ROUTES = [
  BACKUP_ROUTE,
  ...MEMBER_ROUTES,
  ...MOVE_ROUTES,
  ...probeRoutes({ health: condition, ready: condition, metrics: new MetricsPage() }),
];
const CONTEXT = {
  topology: () => ({ topic_id: 1, stores: [{ store_id: 1, addrs: [{ ip: '127.0.0.1', port: 1, paxos_port: 2 }] }] }),
  clock: { environment: PROCESS_ENVIRONMENT, now_ms: Date.now },
  client: { now_ms: Date.now },
  caller: { may: () => true },
  exchange: { signal: OPEN, beginChange: async () => ({}) },
  query: {},
  body: {},
} as unknown as Call;

async function handle(name: string, call: object = {}): Promise<unknown> {
  return ROUTES.find((route) => route.name === name)?.handle({ ...CONTEXT, ...call });
}

/** Answers every RPC call of this process with `reply`, and returns the names of the methods that it has answered. */
function answerCalls(t: ExecutionContext, reply: object): string[] {
  const methods: string[] = [];
  const call = mock.method(RpcClient.prototype, 'call', async (_address: unknown, _service: string, method: string) => {
    methods.push(method);
    return { result: RetCode.OK, body: encodeJson(reply) };
  });
  t.teardown(() => call.mock.restore());
  return methods;
}

test.serial('a node that has not joined a cluster says so', async (t) => {
  answerCalls(t, { list: null });
  await t.throwsAsync(handle('listMembers'), { code: 'unavailable', message: /has not joined a cluster/ });
});

test.serial('a listed store whose nodes are unknown is unavailable, and an unlisted one is not found', async (t) => {
  const { store_list, ...map } = mapOfList(LIST);
  const stores = [1, 2].map((id) => ({ ...store_list.stores[0], id }));
  answerCalls(t, { list: LIST, map: { ...map, store_list: { version: 1, last_id: 2, stores } } });
  await t.throwsAsync(handle('listMembers', { query: { store: 2 } }), { code: 'unavailable' });
  await t.throwsAsync(handle('listMembers', { query: { store: 3 } }), { code: 'not_found' });
});

for (const [state, signal, left_ms] of [
  ['whose client has left', AbortSignal.abort(), 600_000],
  ['whose time is over', OPEN, 0],
] as const) {
  test.serial(`a change of members ${state} reaches no node`, async (t) => {
    const methods = answerCalls(t, { list: LIST });
    const options = { change: { id: 'change', until_ms: performance.now() + left_ms }, signal } as ChangeOptions;
    const changing = ClusterLists.use(CONTEXT, (lists) => lists.change(1, 'ChangeMembers', {}, options));
    like(t, await t.throwsAsync(changing), { reason: 'unavailable' });
    t.deepEqual(methods, ['MemberList']);
  });
}

test.serial('a member without a valid reply is listed as not ready', async (t) => {
  const reply = { list: LIST };
  answerCalls(t, reply);
  const members = await ClusterLists.use(CONTEXT, (lists) => {
    Reflect.deleteProperty(reply, 'list');
    return lists.describe(LIST);
  });
  like(t, members, [{ ready: false, reason: 'it does not answer' }]);
});

test.serial('a cluster with only its first store announces no map', async (t) => {
  const methods = answerCalls(t, { list: LIST });
  await ClusterLists.use(CONTEXT, (lists) => lists.announce({ member_lists: [LIST] }));
  t.deepEqual(methods, ['MemberList']);
});

test('a listing that has waited too long for its turn is refused', async (t) => {
  const listings = new Listings();
  const endless = () => new Promise<void>(() => undefined);
  for (let at = 0; at < LISTING_LIMITS.owner_bytes_max; at += 1) void listings.build('slow', OPEN, endless);
  const timer = mock.method(globalThis, 'setTimeout', (onEnd: (value: unknown) => void, _ms: number, value: unknown) =>
    queueMicrotask(() => onEnd(value)),
  );
  const late = listings.build('slow', OPEN, () => 'built');
  timer.mock.restore();
  await t.throwsAsync(late, { code: 'overloaded' });
});

test('a gateway that knows no store makes no empty backup', async (t) => {
  const topology = () => ({ topic_id: 1, stores: [] });
  await t.throwsAsync(handle('createBackup', { topology }), { code: 'unavailable', message: /knows no store/ });
});

const WRITE_ERROR = new Error('the reply cannot be written');
const failingExchange = (signal: AbortSignal) => ({ signal, replyInParts: () => Promise.reject(WRITE_ERROR) });

test('an interrupted backup is no failure of the server', async (t) => {
  const exchange = failingExchange(AbortSignal.abort());
  await t.throwsAsync(handle('createBackup', { exchange }), { code: 'unavailable', message: /interrupted/ });
});

test('a scrape that fails by itself reports its error', async (t) => {
  await t.throwsAsync(handle('getMetrics', { exchange: failingExchange(OPEN) }), { is: WRITE_ERROR });
});

test('stores from configuration files move no partition', async (t) => {
  like(t, await t.throwsAsync(handle('rebalance')), { reason: 'defined_in_files' });
});

test('a gateway without the configuration files refuses a send to a pub', async (t) => {
  const sending = new PubSender(undefined, SILENT_LOGGER).send(QUEUE, []);
  like(t, await t.throwsAsync(sending), { reason: 'defined_in_files' });
});

test('the failure of a store replaces the counts of a queue, and any other error fails the request', async (t) => {
  const read = (error: Error) =>
    readCounts({ admin: { statsOf: () => Promise.reject(error) } } as unknown as QueueClient, QUEUE);
  const [down, fault] = [new QueueError('unavailable', 'store 2 is down'), new TypeError('a fault')];
  t.is(await read(down), down);
  await t.throwsAsync(read(fault), { is: fault });
});

test('a status from a store that keeps no details has the outcome that its state implies', (t) => {
  const outcomeOf = (state: 'ready' | 'dead' | 'settled') =>
    statusJson({ group: 'default', state, attempts: 1, reason: '' } as Parameters<typeof statusJson>[0]).outcome;
  t.deepEqual((['ready', 'dead', 'settled'] as const).map(outcomeOf), [undefined, 'dead_lettered', 'unknown']);
});

test('a repeated creation of a key shows no secret if the first attempt had another one', async (t) => {
  const keys = { connection: { callCatalog: async () => ({ created: false }) } } as unknown as ClusterKeys;
  const route = keyRoutes(keys).find(({ name }) => name === 'createKey');
  const caller = Object.assign(Object.create(KeyCaller.prototype), { key: { id: 'admin' } });
  const creating = Promise.resolve(route?.handle({ ...CONTEXT, caller, body: { name: 'shop', grants: [] } }));
  like(t, await t.throwsAsync(creating), { reason: 'key_exists', outcome_unknown: true });
});
