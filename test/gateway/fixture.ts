/** An in-process store with a gateway in front of it. */
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { lineLogger } from '../../src/ts/common/diagnostics/logger.js';
import { type GatewayOptions, startGateway } from '../../src/ts/gateway/gateway.js';
import { STORE_ID, TOPIC_ID } from '../store/requests.js';
import { StoreCluster, type StoreClusterOptions } from '../store/store_fixture.js';
import { LENIENT_PROPOSE_LIMITS } from '../support/topic_settings.js';
import { until } from '../support/waiting.js';

/** A lease, delay or backoff that outlasts every test. */
export const HOUR_MS = 3_600_000;

/** A reply, with its body parsed if it is JSON. */
export interface ApiReply {
  readonly status: number;
  readonly headers: Headers;
  // biome-ignore lint/suspicious/noExplicitAny: tests read the fields of any reply
  readonly body: any;
}

/** Starts a gateway for a store, and resolves once it can serve requests. The test fails if the gateway logs an error. */
export async function addGateway(t: ExecutionContext, cluster: StoreCluster, options: Partial<GatewayOptions> = {}) {
  const errors: string[] = [];
  const topology = { topic_id: TOPIC_ID, stores: [{ store_id: STORE_ID, addrs: cluster.addresses, scale: 100 }] };
  const gateway = await startGateway({
    host: '127.0.0.1',
    port: 0,
    topology: () => topology,
    ownStore: options.topology === undefined ? cluster.ownStore : undefined,
    logger: lineLogger((level, line) => level === 'error' && errors.push(line)),
    pubs: { global_config_path: join(cluster.folder, 'global.conf'), topic: 'test' },
    ...options,
  });
  t.teardown(async () => {
    await gateway.close();
    if (errors.length > 0) throw new Error(`the gateway logged: ${errors.join('\n')}`);
  });
  if (options.topology === undefined) await until('the gateway has the keys', () => gateway.keys.isReady());
  let queues = 0;

  /** Sends a request with a JSON body. `init` overrides any part of it. */
  async function call(method: string, path: string, json?: unknown, init: RequestInit = {}): Promise<ApiReply> {
    const content =
      json === undefined ? {} : { body: JSON.stringify(json), headers: { 'content-type': 'application/json' } };
    const response = await fetch(gateway.url + path, { method, ...content, ...init });
    const { status, headers } = response;
    const text = await response.text();
    return { status, headers, body: headers.get('content-type')?.includes('json') ? JSON.parse(text) : text };
  }

  /** Creates a queue whose leases do not expire unless the settings say so, and returns its name. */
  async function newQueue(settings: object = {}): Promise<string> {
    queues += 1;
    const name = `queue-${gateway.port}-${queues}`;
    const { status, body } = await call('PUT', `/v1/queues/${name}`, { lease_ms: HOUR_MS, ...settings });
    if (status !== 201) throw new Error(`cannot create a queue: ${JSON.stringify(body)}`);
    return name;
  }

  return { cluster, gateway, url: gateway.url, errors, call, newQueue };
}

/** A gateway, its store, and ways to call it. */
export type Api = Awaited<ReturnType<typeof addGateway>>;

/** Starts a store, by default with one replica and two Paxos groups, and a gateway. */
export async function startApi(
  t: ExecutionContext,
  store_options: Partial<StoreClusterOptions> = {},
  options: Partial<GatewayOptions> = {},
): Promise<Api> {
  const cluster = await StoreCluster.start(t, {
    replicas: 1,
    groups: 2,
    topic: LENIENT_PROPOSE_LIMITS,
    ...store_options,
  });
  t.teardown(() => {
    if (cluster.fatal.length > 0) throw cluster.fatal[0];
  });
  return addGateway(t, cluster, options);
}

/** Like `startApi`, for all tests of a file. The result is filled in before the first test. */
export function shareGateway(store_options: Partial<StoreClusterOptions> = {}, options: Partial<GatewayOptions> = {}) {
  const teardowns: (() => unknown)[] = [];
  const api = {} as Api;
  test.serial.before(async () => {
    // AVA offers no `teardown` in hooks.
    const context = { teardown: (run: () => unknown) => teardowns.unshift(run) } as unknown as ExecutionContext;
    Object.assign(api, await startApi(context, store_options, options));
  });
  test.after.always(async () => {
    const errors: unknown[] = [];
    for (const run of teardowns) await (async () => run())().catch((error) => errors.push(error));
    if (errors.length > 0) throw errors[0];
  });
  return api;
}
