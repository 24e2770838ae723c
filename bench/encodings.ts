/**
 * `npm run bench -- encodings`: a node's CPU time for batches of binary bodies over HTTP, in protobuf and in JSON. The
 * two alternate on one node.
 */
import { randomBytes } from 'node:crypto';
import { type ProtobufReply, type ProtobufRoute, postProtobuf } from '../harness/protobuf_http.js';
import { ServeCluster, type ServeProcess } from '../harness/serve_cluster.js';
import { assert } from '../src/ts/errors.js';
import { withCleanup } from './common/cleanup.js';
import type { Engine, Options } from './common/options.js';
import { runSubject } from './common/report.js';
import { NO_COST, NO_LATENCIES, type Row } from './common/row.js';
import { usageOf } from './common/usage.js';
import { median } from './storage/medians.js';

const BODY_BYTES = 1024;

/** How a client writes a message, and posts a request to a queue. */
interface Encoding {
  readonly message: object;
  post(queue_url: string, route: ProtobufRoute, request: object): Promise<ProtobufReply['body']>;
}

const IN_PROTOBUF: Encoding = {
  message: { body: randomBytes(BODY_BYTES) },
  post: async (queue_url, route, request) => (await postProtobuf(queue_url, route, request)).body,
};

const IN_JSON: Encoding = {
  message: { body_base64: randomBytes(BODY_BYTES).toString('base64') },
  async post(queue_url, route, request) {
    const response = await fetch(`${queue_url}/${route}`, { method: 'POST', body: JSON.stringify(request) });
    return JSON.parse(await response.text());
  },
};

/** The node's CPU time for each message, and the rate of the messages. */
interface Turn {
  readonly cpu_us: number;
  readonly per_s: number;
}

await runSubject(
  {
    subject: 'encodings',
    about: 'Each of --concurrency callers sends, receives and acknowledges --batch random bodies of 1 KiB at a time.',
    options: { engine: 'native', batch: '100', concurrency: '4', seconds: '2', rounds: '9' },
  },
  async (options) => {
    const rows: Row[] = [];
    for (const engine of options.engines) {
      const cluster = await ServeCluster.start({ nodes: 1, args: ['--engine', engine] });
      const run = (): Promise<Row> => measure(options, engine, cluster.node(0));
      rows.push(await withCleanup(() => cluster.close(), run));
    }
    return rows;
  },
);

async function measure(options: Options, engine: Engine, node: ServeProcess): Promise<Row> {
  const rounds: { json: Turn; protobuf: Turn }[] = [];
  while (rounds.length <= options.number('rounds')) {
    rounds.push({ json: await runTurn(options, node, IN_JSON), protobuf: await runTurn(options, node, IN_PROTOBUF) });
  }
  // The first round warms up the node.
  rounds.shift();
  const details = {
    cpu_of_json: median(rounds.map(({ json, protobuf }) => protobuf.cpu_us / json.cpu_us)),
    protobuf_cpu_us: median(rounds.map(({ protobuf }) => protobuf.cpu_us)),
    json_cpu_us: median(rounds.map(({ json }) => json.cpu_us)),
  };
  const items_per_s = median(rounds.map(({ protobuf }) => protobuf.per_s));
  const concurrency = options.number('concurrency');
  const about = { subject: 'encodings', engine, case: 'protobuf', payload_bytes: BODY_BYTES, concurrency };
  return { ...about, items_per_s, failed: 0, ...NO_LATENCIES, ...NO_COST, details };
}

async function runTurn(options: Options, node: ServeProcess, encoding: Encoding): Promise<Turn> {
  const queue_url = `${node.url}/v1/queues/encodings`;
  assert((await fetch(queue_url, { method: 'PUT' })).ok, 'the queue exists');
  const cpuS = async (): Promise<number> => (await usageOf(node.pid))?.cpu_s ?? Number.NaN;
  const [before_s, began_ms] = [await cpuS(), performance.now()];
  const batch = options.number('batch');
  let count = 0;
  const keepCalling = async (): Promise<void> => {
    while (performance.now() < began_ms + 1_000 * options.number('seconds')) {
      await cycle(queue_url, encoding, batch);
      count += batch;
    }
  };
  await Promise.all(Array.from({ length: options.number('concurrency') }, keepCalling));
  return { cpu_us: (1e6 * ((await cpuS()) - before_s)) / count, per_s: (1e3 * count) / (performance.now() - began_ms) };
}

async function cycle(queue_url: string, { message, post }: Encoding, batch: number): Promise<void> {
  await post(queue_url, 'messages', { messages: Array(batch).fill(message) });
  const { messages } = await post(queue_url, 'receive', { max: batch });
  const receipts = messages.map(({ receipt }: { receipt: string }) => receipt);
  const { results } = await post(queue_url, 'ack', { receipts });
  assert(results.filter(({ ok }: { ok?: boolean }) => ok).length === batch, 'the whole batch is acknowledged');
}
