/** The time that one node takes to list a page of finished messages, from a long history and from a short one. */
import { ServeCluster } from '../../harness/serve_cluster.js';
import { assert } from '../../src/ts/errors.js';
import { Transport } from '../../src/ts/sdk/transport/transport.js';
import { withCleanup } from '../common/cleanup.js';
import { latenciesOf } from '../common/latencies.js';
import type { Engine, Options } from '../common/options.js';
import { progress, whole } from '../common/output.js';
import { WITHIN_MS } from '../common/queues.js';
import { NO_COST, type Row } from '../common/row.js';
import { median } from '../storage/medians.js';
import { acknowledge, BODY } from './memory.js';

const SHORT_HISTORY = 1_000;
const PAGE = 100;
const ROUNDS = 50;

/** Lists the oldest and the newest page of each history in turn. `ratio` compares the medians of the slower order. */
export async function measureListing(options: Options, engine: Engine): Promise<Row[]> {
  const count = options.number('items');
  const name = `a page of a history of ${whole(count)}`;
  progress(`results: ${engine}, ${name}`);
  const cluster = await ServeCluster.start({ nodes: 1, args: ['--engine', engine, '--history-bytes', '16GiB'] });
  return withCleanup(
    () => cluster.close(),
    async () => {
      const api = new Transport(cluster.nodes[0]?.url ?? '', { timeoutMs: WITHIN_MS });
      const fill = async (queue: string, size: number): Promise<(order: string) => Promise<number>> => {
        await api.request('PUT', queue, { body: {} });
        const first_id = await acknowledge(api, queue, size, undefined);
        return async (order) => {
          const began_ms = performance.now();
          const path = `${queue}/messages?state=settled&order=${order}&limit=${PAGE}`;
          const { messages } = await api.request<{ messages: { id: string }[] }>('GET', path);
          const is_whole = messages.length === PAGE && (order === 'desc' || messages[0]?.id === first_id);
          assert(is_whole, 'the page is full, and the history still has its first message');
          return performance.now() - began_ms;
        };
      };
      const [listShort, listLong] = [
        await fill('/v1/queues/short', SHORT_HISTORY),
        await fill('/v1/queues/long', count),
      ];
      const [all_ms, ratios]: [number[], number[]] = [[], []];
      for (const order of ['asc', 'desc']) {
        const [short_ms, long_ms]: [number[], number[]] = [[], []];
        for (let left = ROUNDS; left > 0; left -= 1) {
          short_ms.push(await listShort(order));
          long_ms.push(await listLong(order));
        }
        all_ms.push(...long_ms);
        ratios.push(median(long_ms) / median(short_ms));
      }
      api.close();
      const about = { subject: 'results', engine, case: name, payload_bytes: BODY.length, concurrency: 1 };
      const details = { ratio: Math.max(...ratios) };
      return [{ ...about, items_per_s: null, failed: 0, ...latenciesOf(all_ms), ...NO_COST, details }];
    },
  );
}
