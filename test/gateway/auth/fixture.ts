/** An in-process store and complete gateways, with clocks that a test can advance. */
import { once } from 'node:events';
import { type IncomingHttpHeaders, type IncomingMessage, request } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import type { ExecutionContext } from 'ava';
import { Registry } from 'prom-client';
import { lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import { PROCESS_ENVIRONMENT } from '../../../src/ts/common/time/environment.js';
import type { KeyOptions } from '../../../src/ts/gateway/auth/first_key.js';
import { startHostedGateway } from '../../../src/ts/gateway/process/hosted_gateway.js';
import type { PushOptions } from '../../../src/ts/gateway/push/push_service.js';
import { newSecret, type Right } from '../../../src/ts/protocol/queues/keys.js';
import { STORE_ID, TOPIC_ID } from '../../store/requests.js';
import { StoreCluster, type StoreClusterOptions } from '../../store/store_fixture.js';
import { HOUR_MS } from '../fixture.js';

/** The secret of the first admin key. */
export const ADMIN = newSecret();
/** Turns keys on with {@link ADMIN}. */
export const KEYS_ON: KeyOptions = { required: true, admin_key: ADMIN };

/** A reply, with its body parsed if it is JSON. */
export interface Reply {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly text: string;
  // biome-ignore lint/suspicious/noExplicitAny: tests read the fields of any reply
  readonly body: any;
}

/** Sends a request such as `GET /v1/queues`. Unlike `fetch`, it can set any header. */
export async function send(url: string, line: string, headers: Record<string, string>, json?: unknown): Promise<Reply> {
  const [method, path] = line.split(' ');
  const payload = json === undefined ? '' : JSON.stringify(json);
  const content = { 'content-type': 'application/json', 'content-length': Buffer.byteLength(payload) };
  const sent = request(url, { method, path, headers: { ...(payload && content), ...headers } }).end(payload);
  const [response] = (await once(sent, 'response')) as [IncomingMessage];
  const reply = await text(response);
  const body = reply !== '' && response.headers['content-type']?.includes('json') ? JSON.parse(reply) : reply;
  return { status: response.statusCode ?? 0, headers: response.headers, text: reply, body };
}

/** Starts a store with one replica. */
export function startStore(t: ExecutionContext, options: Partial<StoreClusterOptions> = {}): Promise<StoreCluster> {
  return StoreCluster.start(t, { replicas: 1, groups: 2, ...options });
}

/** Starts a gateway with all routes, and resolves once it has turned keys on, if it requires them. */
export async function addKeyedGateway(
  t: ExecutionContext,
  store: StoreCluster,
  keys: KeyOptions = KEYS_ON,
  push?: PushOptions,
  ownStore?: StoreCluster['ownStore'],
) {
  const lines: string[] = [];
  const clock = { ahead_ms: 0, wall_ahead_ms: 0 };
  const environment = {
    ...PROCESS_ENVIRONMENT,
    monotonic_ms: () => performance.now() + clock.ahead_ms,
    wall_ms: () => Date.now() + clock.wall_ahead_ms,
  };
  const topology = { topic_id: TOPIC_ID, stores: [{ store_id: STORE_ID, addrs: store.addresses, scale: 100 }] };
  const gateway = await startHostedGateway(
    { host: '127.0.0.1', port: 0, keys: { environment, ...keys }, push },
    {
      topology: () => topology,
      ownStore,
      logger: lineLogger((level, line) => lines.push(`${level} ${line}`)),
      pubs: { global_config_path: join(store.folder, 'global.conf'), topic: 'test' },
      registry: store.registries.get(0) ?? new Registry(),
    },
  );
  t.teardown(() => gateway.close());
  await gateway.keys.established;

  function call(secret: string | null, line: string, json?: unknown): Promise<Reply> {
    return send(gateway.url, line, secret === null ? {} : { authorization: `Bearer ${secret}` }, json);
  }

  /** Makes a request with the admin key, and returns its body. Throws if it fails. */
  async function admin(line: string, json?: unknown): Promise<Reply['body']> {
    const reply = await call(ADMIN, line, json);
    if (reply.status >= 300) throw new Error(`${line}: ${reply.text}`);
    return reply.body;
  }

  /** Creates a key with a random name and one pattern for each right. */
  function newKey(
    rights: Partial<Record<Right, string>>,
    fields: object = {},
  ): Promise<{ id: string; secret: string }> {
    const grants = Object.entries(rights).map(([right, queues]) => ({ right, queues }));
    return admin('POST /v1/keys', { name: `key-${newSecret().slice(-8)}`, grants, ...fields });
  }

  /** Creates a queue with a dead letter, a leased message and a ready message. */
  async function fillQueue(name: string): Promise<{ dead_id: string; ready_id: string; receipt: string }> {
    const path = `/v1/queues/${name}`;
    await admin(`PUT ${path}`, { lease_ms: HOUR_MS });
    const messages = ['dead', 'leased', 'ready'].map((state) => ({ body: `${state} body in ${name}` }));
    const { results } = await admin(`POST ${path}/messages`, { messages });
    const receive = async () => (await admin(`POST ${path}/receive`, { wait_ms: 60_000 })).messages[0].receipt;
    await admin(`POST ${path}/nack`, { receipts: [await receive()], dead: true });
    return { dead_id: results[0].id, ready_id: results[2].id, receipt: await receive() };
  }

  /** Reads all queues, messages and keys, without the fields that change by themselves. */
  async function readState(): Promise<unknown> {
    const { queues } = await admin('GET /v1/queues');
    const lists = ['dead-letters', ...['ready', 'in_flight', 'delayed'].map((state) => `messages?state=${state}`)];
    const paths = queues.flatMap(({ name, pub_id }: { name: string; pub_id?: number }) =>
      pub_id === undefined ? lists.map((list) => `/v1/queues/${name}/${list}`) : [],
    );
    const pages = await Promise.all([...paths, '/v1/keys'].map((path) => admin(`GET ${path}`)));
    const is_volatile = (field: string): boolean => ['oldest_ready_age_ms', 'workers', 'due_at'].includes(field);
    return JSON.parse(JSON.stringify([queues, pages], (field, value) => (is_volatile(field) ? undefined : value)));
  }

  return { store, gateway, lines, clock, call, admin, newKey, fillQueue, readState };
}

/** A gateway, its store, and ways to call it. */
export type KeyedApi = Awaited<ReturnType<typeof addKeyedGateway>>;
