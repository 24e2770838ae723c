/** The CPU time that the nodes spend on callers of `follow`, each of which watches a job of its own. */
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from '../../src/ts/client.js';
import { assert } from '../../src/ts/errors.js';
import type { Engine, Options } from '../common/options.js';
import { progress, whole } from '../common/output.js';
import type { Row } from '../common/row.js';
import { BODY, rowOf, type Setup, withSetup } from './setup.js';

/** Measures the followers in one client and in four, and the same nodes without any. */
export function measureFollowers(options: Options, engine: Engine): Promise<Row[]> {
  const followers = options.number('concurrency');
  progress(`kinds: ${engine}, ${whole(followers)} followers`);
  return withSetup(engine, async (setup) => {
    const rows: Row[] = [];
    const seconds = options.number('seconds');
    await setup.client.createQueue('idle');
    const idle_cores = await coresOf(setup, seconds);
    for (const clients of [1, 4]) {
      const cores = await follow(setup, followers, clients, seconds);
      rows.push(rowOf(engine, `${whole(followers)} followers`, { clients, cores, idle_cores }));
    }
    return rows;
  });
}

/** The cores that the nodes use for some seconds, after a pause in which masters settle and connections open. */
async function coresOf(setup: Setup, seconds: number): Promise<number> {
  await sleep(200 * seconds);
  const before_s = await setup.cpuSeconds();
  await sleep(1_000 * seconds);
  return ((await setup.cpuSeconds()) - before_s) / seconds;
}

async function follow(setup: Setup, followers: number, client_count: number, seconds: number): Promise<number> {
  const queue = await setup.client.createQueue(`jobs-${client_count}`);
  const sent = await queue.sendBatch(Array.from({ length: followers }, () => ({ body: BODY })));
  const clients = await Promise.all(Array.from({ length: client_count }, () => connect(setup.urls)));
  const feeds = sent.flatMap(({ id }, at) => clients[at % client_count]?.queue(queue.name).follow(id) ?? []);
  await Promise.all(feeds.map((feed) => feed.next()));
  const cores = await coresOf(setup, seconds);
  await queue.group().purge();
  for (const feed of feeds) assert((await feed.next()).value?.outcome === 'purged', 'each follower sees the outcome');
  await Promise.all(clients.map((client) => client.close()));
  return cores;
}
