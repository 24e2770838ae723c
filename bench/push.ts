/**
 * `npm run bench -- push`: the rate at which one node pushes a backlog, beside that of undici alone. Both post to the
 * same receiver with the same concurrency, in turn.
 */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { Pool } from 'undici';
import { ServeCluster } from '../harness/serve_cluster.js';
import { connect, textCodec } from '../src/ts/client.js';
import { withCleanup } from './common/cleanup.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { runSubject } from './common/report.js';
import { NO_COST, NO_LATENCIES, type Row } from './common/row.js';
import { median } from './storage/medians.js';

const BATCH = 1_000;

/** Resolves to the requests per second that the receiver gets once `start` has been called. */
async function rateOf(receiver: ChildProcess, count: number, start: () => Promise<unknown>): Promise<number> {
  await new Promise((resolve) => receiver.send(count, resolve));
  const [[{ elapsed_ms }]] = await Promise.all([once(receiver, 'message'), start()]);
  return (1_000 * count) / elapsed_ms;
}

async function postAll(origin: string, count: number, concurrency: number, body: Buffer): Promise<void> {
  const pool = new Pool(origin, { connections: concurrency });
  const request = { method: 'POST', path: '/', headers: { 'content-type': 'application/json' }, body };
  let left = count;
  const post = async (): Promise<void> => {
    while (left > 0) {
      left -= 1;
      await (await pool.request(request)).body.dump();
    }
  };
  await Promise.all(Array.from({ length: concurrency }, post));
  await pool.close();
}

async function measure(
  options: Options,
  engine: Engine,
  cluster: ServeCluster,
  receiver: ChildProcess,
  url: string,
): Promise<Row[]> {
  const [count, payload_bytes] = [options.number('items'), options.number('size')];
  const body = JSON.stringify('x'.repeat(Math.max(0, payload_bytes - 2)));
  const client = await connect(cluster.url);
  const queue = await client.createQueue('pushed', { codec: textCodec, historyMs: 0 });
  const rows: Row[] = [];
  for (const concurrency of options.numbers('concurrency')) {
    await queue.group().push({ url, concurrency });
    const rounds: { alone: number; push: number }[] = [];
    // The first round is the warm-up.
    for (let round = 0; round <= options.number('rounds'); round += 1) {
      progress(`push: ${engine}, concurrency ${concurrency}, round ${round}`);
      await queue.group().pause();
      for (let sent = 0; sent < count; sent += BATCH) {
        await queue.sendBatch(
          Array.from({ length: Math.min(BATCH, count - sent) }, (_, at) => ({ body, key: `${sent + at}` })),
        );
      }
      const alone = await rateOf(receiver, count, () => postAll(url, count, concurrency, Buffer.from(body)));
      const push = await rateOf(receiver, count, () => queue.group().resume());
      if (round > 0) rounds.push({ alone, push });
    }
    const about = { subject: 'push', engine, payload_bytes, concurrency, failed: 0, ...NO_LATENCIES, ...NO_COST };
    const details = { of_undici: median(rounds.map(({ alone, push }) => push / alone)) };
    rows.push({ ...about, case: 'undici alone', items_per_s: median(rounds.map(({ alone }) => alone)) });
    rows.push({ ...about, case: 'push', items_per_s: median(rounds.map(({ push }) => push)), details });
  }
  await client.close();
  return rows;
}

await runSubject(
  {
    subject: 'push',
    about: 'Compares the rate at which one serve node pushes a backlog with that of undici alone.',
    options: { engine: 'native', size: '100', concurrency: '10,100', items: '50000', rounds: '5' },
  },
  async (options) => {
    // The receiver ends with its channel to this process.
    const receiver = fork(new URL('push/receiver.js', import.meta.url));
    const [{ port }] = await once(receiver, 'message');
    const rows: Row[] = [];
    for (const engine of options.engines) {
      const cluster = await ServeCluster.start({ args: ['--engine', engine] });
      const run = (): Promise<Row[]> => measure(options, engine, cluster, receiver, `http://127.0.0.1:${port}`);
      rows.push(...(await withCleanup(() => cluster.close(), run)));
    }
    receiver.disconnect();
    return rows;
  },
);
