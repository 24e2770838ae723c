/** The memory that one node needs for each acknowledged message of its history, with and without a result. */
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { PHXQUEUE, ServeCluster, type ServeProcess } from '../../harness/serve_cluster.js';
import { assert } from '../../src/ts/errors.js';
import { Transport } from '../../src/ts/sdk/transport/transport.js';
import { withCleanup } from '../common/cleanup.js';
import type { Engine, Options } from '../common/options.js';
import { progress, whole } from '../common/output.js';
import { WITHIN_MS } from '../common/queues.js';
import { NO_COST, NO_LATENCIES, type Row } from '../common/row.js';

const BATCH = 1_000;
/** The body of every message. */
export const BODY = 'x'.repeat(16);
const RESULT = 'r'.repeat(1_024);
/** The warm-up puts the compiled code and the caches into the baseline. */
const WARM_UP_SHARE = 0.1;
/** Lets a checkpoint end, and with it the buffers that it holds. */
const REST_MS = 3_000;
const QUEUE = '/v1/queues/jobs';

/** A release, and whether its acks have results. */
interface Case {
  readonly system: string;
  readonly program: string;
  readonly args: readonly string[];
  readonly result?: string;
}

type Memory = Readonly<Record<'retained_bytes' | 'rss_bytes', number>>;

/** Measures this checkout without and with results, and before that the one of `--checkout`, if it is given. */
export async function measureMemory(options: Options, engine: Engine): Promise<Row[]> {
  const checkout = options.text('checkout');
  const own = { system: 'this checkout', program: PHXQUEUE, args: ['--history-bytes', '16GiB'] };
  const other =
    checkout === null ? [] : [{ system: 'other checkout', program: join(checkout, 'bin/phxqueue'), args: [] }];
  const rows: Row[] = [];
  for (const each of [...other, own, { result: RESULT, ...own }]) rows.push(await measure(options, engine, each));
  return rows;
}

async function measure(options: Options, engine: Engine, { system, program, args, result }: Case): Promise<Row> {
  const count = options.number('items');
  const name = `${whole(count)} acks ${result === undefined ? 'without a result' : 'with results of 1 KiB'}`;
  progress(`results: ${engine}, ${system}, ${name}`);
  const env = { NODE_OPTIONS: `--import=${new URL('probe.js', import.meta.url)}` };
  const cluster = await ServeCluster.start({ nodes: 0, args: ['--engine', engine, ...args], env });
  return withCleanup(
    () => cluster.close(),
    async () => {
      const node = await cluster.newNode();
      node.program = program;
      await node.start().ready();
      const api = new Transport(node.url, { timeoutMs: WITHIN_MS });
      await api.request('PUT', QUEUE, { body: {} });
      const first_id = await acknowledge(api, QUEUE, count * WARM_UP_SHARE, result);
      const before = await memoryOf(node);
      await acknowledge(api, QUEUE, count, result);
      const after = await memoryOf(node);
      const { groups } = await api.request<{ groups: { result?: string }[] }>('GET', `${QUEUE}/messages/${first_id}`);
      assert(groups[0]?.result === result, 'the history still has the first message and its result');
      api.close();
      const details = {
        retained_bytes_each: (after.retained_bytes - before.retained_bytes) / count,
        rss_bytes_each: (after.rss_bytes - before.rss_bytes) / count,
      };
      progress(`results: ${details.retained_bytes_each.toFixed(1)} bytes for each message`);
      const about = { subject: 'results', engine, case: name, system, payload_bytes: BODY.length, concurrency: 1 };
      return { ...about, items_per_s: null, failed: 0, ...NO_LATENCIES, ...NO_COST, details };
    },
  );
}

/** Sends, receives and acknowledges messages with the requests that every release has. Resolves to the first id. */
export async function acknowledge(
  api: Transport,
  queue: string,
  count: number,
  result: string | undefined,
): Promise<string> {
  const post = <Reply>(path: string, body: object): Promise<Reply> => api.request('POST', `${queue}/${path}`, { body });
  let first_id = '';
  for (let left = Math.ceil(count); left > 0; ) {
    await post('messages', { messages: new Array(Math.min(left, BATCH)).fill({ body: BODY }) });
    const { messages } = await post<{ messages: { id: string; receipt: string }[] }>('receive', { max: BATCH });
    const receipts = messages.map(({ receipt }) => receipt);
    const acks = result === undefined ? { receipts } : { acks: receipts.map((receipt) => ({ receipt, result })) };
    const { results } = await post<{ results: { ok?: true }[] }>('ack', acks);
    assert(results.length === Math.min(left, BATCH) && results.every(({ ok }) => ok), 'the batch is acknowledged');
    first_id ||= messages[0]?.id ?? '';
    left -= results.length;
  }
  return first_id;
}

async function memoryOf(node: ServeProcess): Promise<Memory> {
  await delay(REST_MS);
  node.output = [];
  node.signal('SIGUSR2');
  return JSON.parse(await node.logged(/^{"retained_bytes"/));
}
