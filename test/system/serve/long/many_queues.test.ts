/** Every route that reads, on a node of 1 GiB with as many groups as it admits. */
// This file needs the shipped programs, because it measures their memory.

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type ClientRequest, request as httpRequest, type IncomingMessage } from 'node:http';
import type { ExecutionContext } from 'ava';
import type { ServeProcess } from '../../../../harness/serve_cluster.js';
import { type Client, connect } from '../../../../src/ts/index.js';
import { GROUPS_MAX } from '../../../../src/ts/protocol/queues/limits.js';
import { request } from '../../../serve/fixture.js';
import { like } from '../../../support/like.js';
import { capMemory, cappedTest } from '../../../support/memory_cap.js';
import { startCluster } from '../../../support/processes.js';
import { TEST_TIMEOUT_MS } from '../../../support/waiting.js';
import { useOtherQueue } from '../large_calls.js';

const GROUPS = Array.from({ length: GROUPS_MAX }, (_, at) => `service-${at}`);
/** More than the node admits. */
const QUEUES_MAX = 2_000;
const AT_ONCE = 10;
const SLOW_READERS = 20;
/** The values of the parameters in paths. A route with any other parameter shows one thing of a limited size. */
const PARAMETERS: Readonly<Record<string, string>> = { queue: 'crowded', group: 'default' };
/** These routes are no reads, or need a query. */
const OMITTED = ['openStream', 'previewSchedule', 'getMessageByDedupId', 'awaitSignalRead', 'getPush'];

interface Read {
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
}

const SQS_LIST: Read = {
  path: '/',
  headers: { 'x-amz-target': 'AmazonSQS.ListQueues', 'content-type': 'application/x-amz-json-1.0' },
  body: '{}',
};

/** Creates a queue with many tenants, workers and schedules. */
async function crowd(node: ServeProcess, client: Client): Promise<void> {
  const queue = await client.createQueue('crowded');
  await queue.sendBatch(Array.from({ length: 5_000 }, (_, at) => ({ body: 0, tenant: `tenant-${at}` })));
  for (let at = 0; at < 100; at += 1) {
    await request([node], 'POST', '/v1/queues/crowded/receive', { worker: `worker-${at}` });
    await request([node], 'PUT', `/v1/queues/crowded/schedules/yearly-${at}`, {
      cron: '0 0 1 1 *',
      message: { body: 'x'.repeat(10_000) },
    });
  }
}

/** Creates queues until the node refuses one, and handles a message in every group. Resolves to the number of groups. */
async function fillWithGroups(client: Client): Promise<number> {
  let [next, groups] = [0, 0];
  const work = async (): Promise<void> => {
    while (next < QUEUES_MAX) {
      const queue = await client.createQueue(`customer-${next++}`, { groups: GROUPS }).catch((error: unknown) => {
        if (!String(Object(error).code).startsWith('too_many')) throw error;
      });
      if (queue === undefined) return;
      await queue.send('event');
      await Promise.all(GROUPS.map(async (group) => (await queue.receive({ group, waitMs: 30_000 }))[0]?.ack()));
      groups += GROUPS.length;
    }
  };
  await Promise.all(Array.from({ length: 8 }, work));
  return groups;
}

/** Lists the GET routes of the node's own table, each with its largest page. */
async function readsOf(node: ServeProcess): Promise<Read[]> {
  type Operation = { operationId: string; parameters?: { name: string; schema: { maximum?: number } }[] };
  const { paths } = await request<{ paths: Record<string, { get?: Operation }> }>([node], 'GET', '/v1/openapi.json');
  return Object.entries(paths).flatMap(([template, { get }]) => {
    const path = template.replaceAll(/\{(\w+)\}/g, (whole, name) => PARAMETERS[name] ?? whole);
    if (get === undefined || OMITTED.includes(get.operationId) || path.includes('{')) return [];
    const limit = get.parameters?.find(({ name }) => name === 'limit')?.schema.maximum;
    return { path: limit === undefined ? path : `${path}?limit=${limit}` };
  });
}

function begin({ url }: ServeProcess, { path, headers, body }: Read): ClientRequest {
  return httpRequest(url + path, { method: body === undefined ? 'GET' : 'POST', headers, agent: false }).end(body);
}

/** Resolves once the whole reply has arrived. */
async function readAll(node: ServeProcess, read: Read): Promise<{ status: number | undefined; bytes: number }> {
  const [reply]: IncomingMessage[] = await once(begin(node, read), 'response');
  let bytes = 0;
  for await (const chunk of reply ?? []) bytes += chunk.length;
  return { status: reply?.statusCode, bytes };
}

/** Makes a read several times at once, and uses another queue until all replies have arrived. */
async function readAtOnce(t: ExecutionContext, node: ServeProcess, read: Read): Promise<void> {
  const before_ms = cpuMs(node);
  let [is_done, longest_ms] = [false, 0];
  const reading = Promise.all(Array.from({ length: AT_ONCE }, () => readAll(node, read))).finally(() => {
    is_done = true;
  });
  const useOther = async (): Promise<void> => {
    do {
      const began_ms = cpuMs(node);
      await useOtherQueue(t, node);
      longest_ms = Math.max(longest_ms, cpuMs(node) - began_ms);
    } while (!is_done);
  };
  const [replies] = await Promise.all([reading, useOther()]);
  for (const { status } of replies) t.is(status, 200, read.path);
  const cpu = `${cpuMs(node) - before_ms} ms of CPU, at most ${longest_ms} ms during one use of the other queue`;
  t.log(`${read.path}: ${replies[0]?.bytes} bytes each; ${cpu}; peak ${peakMib(node)} MiB`);
}

function cpuMs({ pid }: ServeProcess): number {
  const [user, system] = readFileSync(`/proc/${pid}/task/${pid}/stat`, 'utf8').split(' ').slice(13, 15);
  return 10 * (Number(user) + Number(system));
}

function peakMib({ pid }: ServeProcess): number {
  return Math.round(Number(/VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) / 1024);
}

cappedTest(
  'a full node answers ten requests at once on every route that reads, also beside slow readers',
  async (t) => {
    t.timeout(10 * TEST_TIMEOUT_MS);
    const node = (await startCluster(t, { args: ['--memory', '1GiB'] })).node(0);
    capMemory(node, 2 ** 30);
    const client = await connect(node.url, { timeoutMs: TEST_TIMEOUT_MS });
    t.teardown(() => client.close());
    await client.createQueue('other');
    await crowd(node, client);
    const groups = await fillWithGroups(client);
    t.true(groups > 20_000 && groups < QUEUES_MAX * GROUPS.length, `${groups} groups`);
    t.log(`${groups} groups; peak ${peakMib(node)} MiB`);

    const reads = [...(await readsOf(node)), SQS_LIST];
    for (const read of reads) await readAtOnce(t, node, read);

    const unread = ['/metrics', '/v1/queues?limit=1000'].flatMap((path) =>
      Array.from({ length: SLOW_READERS }, () => begin(node, { path }).on('error', () => undefined)),
    );
    await Promise.all(unread.map((each) => once(each, 'response')));
    like(t, await readAll(node, { path: '/metrics' }), { status: 200 });
    await useOtherQueue(t, node);
    t.log(`beside slow readers: peak ${peakMib(node)} MiB`);
    for (const each of unread) each.destroy();
    await useOtherQueue(t, node);
    t.deepEqual(
      node.output.filter((line) => line.includes('"level":"error"')),
      [],
    );
  },
);
