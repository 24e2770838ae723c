/**
 * `npm run bench -- site_loss`: how long sends stop when one of three sites is lost. Each site is a network namespace
 * with one node of each store. The benchmark loses each site in turn, and then checks every acknowledged message.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import type { ClusterJson } from '../src/ts/gateway/cluster/schemas.js';
import { newSecret } from '../src/ts/protocol/queues/keys.js';
import { connect } from '../src/ts/sdk/client.js';
import { Transport } from '../src/ts/sdk/transport/transport.js';
import { withCleanup, withFolder } from './common/cleanup.js';
import { printTable, whole } from './common/output.js';
import { until } from './common/until.js';
import { Site } from './site_loss/site.js';

const USAGE = `usage: npm run bench -- site_loss [--stores N] [--delay MS] [--failover MS] [--json FILE]

It needs Linux with unprivileged user namespaces, and the programs unshare, nsenter and ip.

  --stores N      stores of three nodes (1)
  --delay MS      the delay between two sites, in each direction (5)
  --failover MS   the option failoverMs of the client that calls the lost site (5000)
  --json FILE     write the results as JSON`;

/** Set in the process that runs inside the benchmark's own namespace. */
const INSIDE = 'PHXQUEUE_BENCH_IN_NAMESPACE';
const KEYS = Array.from({ length: 8 }, (_, index) => `key-${index}`);
const SEND_PAUSE_MS = 50;
/** The messages that each key sends before a site is lost, and again afterwards. */
const STEP_MESSAGES = 20;
const API_KEY = newSecret();
const CLIENT = { apiKey: API_KEY, timeoutMs: 120_000 };

/** The longest time that one send took around the loss of a site. */
interface Loss {
  readonly site: string;
  /** The Paxos groups that the site led. */
  readonly led: number;
  /** For a client that knows only the other two sites. */
  readonly surviving_urls_ms: number;
  /** For a client that knows all nodes, with those of the lost site first. */
  readonly all_urls_ms: number;
}

/** The content of the `--json` file. `wrong_keys` counts the keys with a lost, repeated or misplaced message. */
export interface SiteLossReport {
  readonly losses: readonly Loss[];
  readonly acknowledged: number;
  readonly wrong_keys: number;
}

const { values } = parseArgs({
  options: {
    stores: { type: 'string', default: '1' },
    delay: { type: 'string', default: '5' },
    failover: { type: 'string', default: '5000' },
    json: { type: 'string' },
    help: { type: 'boolean', default: false },
  },
});
/** The number of acknowledged messages, by key. Each key's bodies count from 1. */
const sent = new Map<string, number>();

const untilTrue = (holds: () => Promise<boolean>): Promise<number> => until(async () => (await holds()) || null);
const urlsOf = (sites: readonly Site[]): string[] => sites.flatMap(({ nodes }) => nodes.map(({ url }) => url));

async function request<Reply>(sites: readonly Site[], method: string, path: string, body?: object): Promise<Reply> {
  const transport = new Transport(urlsOf(sites), CLIENT);
  return transport.request<Reply>(method, path, { body, repeatable: true }).finally(() => transport.close());
}

async function startStores(sites: readonly Site[], folder: string): Promise<void> {
  for (let store = 1; store <= Number(values.stores); store += 1) {
    const env = { PHXQUEUE_ADMIN_KEY: API_KEY };
    const nodes = await Promise.all(sites.map((site) => site.newNode(folder, Number(values.delay), env)));
    const addresses = nodes.map(({ address }) => address);
    if (store > 1) await request(sites, 'POST', '/v1/cluster/stores', { addresses });
    const flags = [store === 1 ? '--peers' : '--join', sites.map((site) => site.nodes[0]?.address).join()];
    await Promise.all(nodes.map((node) => node.start(flags).ready()));
  }
}

/** Starts sending on keys of its own. `advance` waits for further messages, and `stop` resolves to the slowest send. */
async function startSender(name: string, urls: string[], options: { failoverMs?: number } = {}) {
  const client = await connect(urls, { ...CLIENT, ...options });
  const keys = KEYS.map((key) => `${name} ${key}`);
  let is_stopping = false;
  let slowest_ms = 0;
  const sending = Promise.all(
    keys.map(async (key) => {
      for (let number = 1; !is_stopping; number += 1) {
        const began_ms = performance.now();
        await client.queue('orders').send(number, { key });
        slowest_ms = Math.max(slowest_ms, performance.now() - began_ms);
        sent.set(key, number);
        await delay(SEND_PAUSE_MS);
      }
    }),
  );
  return {
    async advance(): Promise<void> {
      const goals = keys.map((key) => [key, (sent.get(key) ?? 0) + STEP_MESSAGES] as const);
      await Promise.race([sending, untilTrue(async () => goals.every(([key, goal]) => (sent.get(key) ?? 0) >= goal))]);
    },
    resetSlowest(): void {
      slowest_ms = 0;
    },
    async stop(): Promise<number> {
      is_stopping = true;
      await sending.finally(() => client.close());
      return slowest_ms;
    },
  };
}

async function loseSite(lost: Site, sites: readonly Site[]): Promise<Loss> {
  const others = sites.filter((site) => site !== lost);
  let led = 0;
  // The loss of a site that leads nothing would interrupt nothing.
  await untilTrue(async () => {
    const { health, nodes } = await request<ClusterJson>(others, 'GET', '/v1/cluster');
    const own = nodes.filter(({ site }) => site === lost.name);
    led = own.reduce((sum, { leads }) => sum + leads, 0);
    await delay(500);
    return health.status === 'healthy' && own.every(({ leads }) => leads >= 5);
  });
  const senders = [
    await startSender(`${lost.name} surviving`, urlsOf(others)),
    await startSender(`${lost.name} all`, urlsOf([lost, ...others]), { failoverMs: Number(values.failover) }),
  ];
  await Promise.all(senders.map((sender) => sender.advance()));
  for (const sender of senders) sender.resetSlowest();
  await lost.lose();
  await Promise.all(senders.map((sender) => sender.advance()));
  const [surviving_urls_ms = 0, all_urls_ms = 0] = await Promise.all(senders.map((sender) => sender.stop()));
  lost.reconnect();
  await Promise.all(lost.nodes.map((node) => node.start().ready()));
  return { site: lost.name, led, surviving_urls_ms, all_urls_ms };
}

async function countWrongKeys(sites: readonly Site[]): Promise<number> {
  const client = await connect(urlsOf(sites), CLIENT);
  const queue = client.queue<number>('orders');
  const received = new Map<string, number[]>([...sent.keys()].map((key) => [key, []]));
  await untilTrue(async () => {
    const messages = await queue.receive({ max: 1_000, perKey: 1_000 });
    for (const { key = '', body } of messages) received.get(key)?.push(body);
    await Promise.all(messages.map((message) => message.ack()));
    return (await queue.info()).groups.every(({ ready, inFlight }) => ready === 0 && inFlight === 0);
  });
  await client.close();
  const isWhole = (key: string, bodies: number[]): boolean =>
    bodies.length === sent.get(key) && bodies.every((body, index) => body === index + 1);
  return [...received].filter(([key, bodies]) => !isWhole(key, bodies)).length;
}

async function measure(folder: string): Promise<SiteLossReport> {
  execFileSync('ip', ['link', 'set', 'lo', 'up']);
  const sites = [await Site.create(1), await Site.create(2), await Site.create(3)];
  const run = async (): Promise<SiteLossReport> => {
    await startStores(sites, folder);
    await request(sites, 'PUT', '/v1/queues/orders', { partitions: 16, lease_ms: 600_000 });
    const losses: Loss[] = [];
    for (const site of sites) losses.push(await loseSite(site, sites));
    const acknowledged = [...sent.values()].reduce((sum, count) => sum + count, 0);
    return { losses, acknowledged, wrong_keys: await countWrongKeys(sites) };
  };
  return withCleanup(() => Promise.all(sites.map((site) => site.close())), run);
}

if (values.help) console.log(USAGE);
else if (process.env[INSIDE] === undefined) {
  const env = { ...process.env, [INSIDE]: '1' };
  const { status } = spawnSync('unshare', ['-rn', process.execPath, ...process.argv.slice(1)], {
    stdio: 'inherit',
    env,
  });
  process.exitCode = status ?? 1;
} else {
  const report = await withFolder(measure);
  printTable(
    ['lost site', 'Paxos groups led', 'slowest send, ms: surviving URLs', 'all URLs'],
    report.losses.map((loss) => [loss.site, ...[loss.led, loss.surviving_urls_ms, loss.all_urls_ms].map(whole)]),
  );
  console.log(`${report.acknowledged} messages; ${report.wrong_keys} keys with a lost, repeated or misplaced one`);
  if (values.json !== undefined) await writeFile(values.json, `${JSON.stringify(report, null, 2)}\n`);
  // The connections to a lost site never close.
  process.exit(report.wrong_keys === 0 ? 0 : 1);
}
