/**
 * `npm run bench -- rate_limit`: how accurately several consumers keep a shared rate limit. Three consumers with two
 * workers each serve 20 queues, which hold three times as many items as the limit allows. The cases are an even load,
 * nine of ten items in one queue, and an even load with a consumer killed halfway.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { Producer } from '../src/ts/producer/producer.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { runSubject } from './common/report.js';
import { NO_COST, NO_LATENCIES, type Row } from './common/row.js';
import { withCluster } from './common/servers.js';

const WARM_UP_MS = 8_000;
const ECHO_HANDLE_ID = 2;
/** Items enqueued for each item that the limit allows. */
const SURPLUS = 3;

await runSubject(
  {
    subject: 'rate_limit',
    about: 'Counts the items that a rate limit lets through, in total and per second.',
    options: { engine: 'native', limit: '1200', seconds: '60' },
  },
  measure,
);

interface Case {
  readonly name: string;
  /** The key of the n-th item. */
  readonly key: (n: number) => bigint;
  readonly kill: boolean;
}

async function measure(options: Options): Promise<Row[]> {
  const cases: readonly Case[] = [
    { name: 'even', key: (n) => BigInt(n + 1), kill: false },
    { name: 'skewed', key: (n) => (n % 10 === 0 ? BigInt(n + 1) : 1n), kill: false },
    { name: 'a consumer killed', key: (n) => BigInt(n + 1), kill: true },
  ];
  const rows: Row[] = [];
  for (const engine of options.engines) {
    for (const each of cases) rows.push(await measureCase(options, engine, each));
  }
  return rows;
}

/** Measures one case on a new cluster. */
async function measureCase(options: Options, engine: Engine, { name, key, kill }: Case): Promise<Row> {
  progress(`rate_limit: ${engine}, ${name}`);
  const [limit, seconds] = [options.number('limit'), options.number('seconds')];
  const handled_at_ms: number[] = [];
  const shape = {
    engine,
    consumers: 3,
    queues: 20,
    groups: 4,
    freq_infos: [{ pub_id: 1, consumer_group_id: 1, queue_info_id: 1, limit_per_min: limit }],
    onConsumerLine: (line: string) => {
      if (line.startsWith('consume echo')) handled_at_ms.push(performance.now());
    },
  };
  return withCluster(shape, async (cluster) => {
    for (const consumer of cluster.consumers) consumer.start();
    await cluster.ready();
    const producer = await Producer.open({ global_config_path: cluster.global_config_path });
    const items = Math.ceil((limit * (seconds + WARM_UP_MS / 1_000) * SURPLUS) / 60);
    await producer.enqueueAll(
      Array.from({ length: items }, (_, n) => {
        return { pub_id: 1, handle_id: ECHO_HANDLE_ID, uin: key(n), buffer: `${n}` };
      }),
    );
    await producer.close();
    await delay(WARM_UP_MS);
    const start_ms = performance.now();
    await delay(seconds * 500);
    if (kill) await cluster.consumers[0]?.kill();
    await delay(seconds * 500);
    const per_second = Array.from({ length: Math.floor(seconds) }, (_, second) => {
      return handled_at_ms.filter((at_ms) => Math.floor((at_ms - start_ms) / 1_000) === second).length;
    });
    const handled = per_second.reduce((sum, count) => sum + count, 0);
    const allowed = (limit * per_second.length) / 60;
    const details = {
      allowed,
      handled,
      error_percent: (100 * (handled - allowed)) / allowed,
      fewest_a_second: Math.min(...per_second),
      most_a_second: Math.max(...per_second),
    };
    const about = { subject: 'rate_limit', engine, case: name, payload_bytes: 0, concurrency: 0, failed: 0, details };
    return { ...about, items_per_s: handled / per_second.length, ...NO_LATENCIES, ...NO_COST };
  });
}
