/**
 * `npm run bench -- strict-order`: the rate of the free keys of a queue in which dead letters block many others.
 * docs/internals/benchmarks.md describes the method.
 */
import { blockKeys } from '../harness/blocked_keys.js';
import { ServeCluster } from '../harness/serve_cluster.js';
import { connect, type Queue } from '../src/ts/client.js';
import { assert } from '../src/ts/errors.js';
import { Transport } from '../src/ts/sdk/transport/transport.js';
import { withCleanup } from './common/cleanup.js';
import { latenciesOf } from './common/latencies.js';
import type { Engine, Options } from './common/options.js';
import { progress, whole } from './common/output.js';
import { WITHIN_MS } from './common/queues.js';
import { measureParts, runSubject } from './common/report.js';
import { NO_COST, type Row } from './common/row.js';
import { median } from './storage/medians.js';

const WAITING_PER_KEY = 10;
const FREE_KEYS = 1_000;
const MESSAGES_PER_FREE_KEY = 20;
const BODY = '.'.repeat(100);

/** Sends and handles the messages of the free keys, and returns their rate. */
async function measureRound(queue: Queue<string>): Promise<number> {
  const total = FREE_KEYS * MESSAGES_PER_FREE_KEY;
  const began_ms = performance.now();
  let left = total;
  let finish = (): void => undefined;
  const handled = new Promise<void>((resolve) => {
    finish = resolve;
  });
  const worker = queue.work(() => (--left === 0 ? finish() : undefined), { concurrency: FREE_KEYS });
  for (let sent = 0; sent < MESSAGES_PER_FREE_KEY; sent += 1)
    await Promise.all(Array.from({ length: FREE_KEYS }, (_, at) => queue.send(BODY, { key: `free-${at}` })));
  await handled;
  await worker.close();
  return (1_000 * total) / (performance.now() - began_ms);
}

/** Calls `use` with a queue on a node of its own, so that the two queues share no heap. */
async function withQueue<T>(
  engine: Engine,
  blocked_keys: number,
  use: (queue: Queue<string>) => Promise<T>,
): Promise<T> {
  const cluster = await ServeCluster.start({ nodes: 1, args: ['--engine', engine] });
  const run = async (): Promise<T> => {
    const url = cluster.nodes[0]?.url ?? '';
    const [client, api] = [await connect(url), new Transport(url, { timeoutMs: WITHIN_MS })];
    const queue = await client.createQueue<string>('ledger', { strictOrder: blocked_keys > 0 });
    await blockKeys(api, queue.name, blocked_keys, WAITING_PER_KEY).finally(() => api.close());
    const result = await use(queue);
    assert((await queue.group().info()).ready === blocked_keys * WAITING_PER_KEY, 'no blocked message has run');
    await client.close();
    return result;
  };
  return withCleanup(() => cluster.close(), run);
}

async function measureFreeKeys(options: Options, engine: Engine): Promise<Row[]> {
  const keys = Math.ceil(options.number('items') / WAITING_PER_KEY);
  const name = `beside ${whole(keys)} blocked keys`;
  progress(`strict-order: ${engine}, ${name}`);
  const [rates, ratios]: [number[], number[]] = [[], []];
  const alternate = async (plain: Queue<string>, blocked: Queue<string>): Promise<void> => {
    // The first rounds warm up the nodes and the client.
    for (const queue of [plain, blocked, plain, blocked]) await measureRound(queue);
    for (let left = options.number('rounds'); left > 0; left -= 1) {
      const [plain_per_s, blocked_per_s] = [await measureRound(plain), await measureRound(blocked)];
      rates.push(blocked_per_s);
      ratios.push(blocked_per_s / plain_per_s);
    }
  };
  await withQueue(engine, 0, (plain) => withQueue(engine, keys, (blocked) => alternate(plain, blocked)));
  const about = { subject: 'strict-order', engine, case: name, payload_bytes: BODY.length, concurrency: FREE_KEYS };
  const details = { of_plain: median(ratios) };
  return [{ ...about, items_per_s: median(rates), failed: 0, ...latenciesOf([]), ...NO_COST, details }];
}

await runSubject(
  {
    subject: 'strict-order',
    about: 'Compares a queue with --items messages behind dead letters with an empty one, each on one serve node.',
    options: { engine: 'native', only: 'keys', items: '1000000', rounds: '15' },
    parts: ['keys'],
  },
  (options) => measureParts(options, { keys: measureFreeKeys }),
);
