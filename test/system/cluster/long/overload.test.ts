/**
 * Measures the throughput of clients that wait for their replies, then offers ten times that rate without waiting. The
 * master must keep its memory bounded, stay master and store every Add that it acknowledges.
 */
// This file needs the shipped programs, because it measures their memory.
import { readFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import type { LocalCluster } from '../../../../harness/local_cluster.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { addBody, testItem } from '../../../store/requests.js';
import { RawConnection, request } from '../../../support/raw_connection.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { NO_LEADER_BALANCING } from '../../../support/topic_settings.js';
import { prepare, SETTLE_WITHIN_MS } from '../fixture.js';
import { Flood } from '../flood.js';

const FLOOD_MS = 60_000;
const MEASURE_MS = 1_000;
const CALLERS = 64;
const CONNECTIONS = 200;
const OVERLOAD_FACTOR = 10;
/** The RPC server may hold 256 MiB of request bodies. The rest is for the program and uncollected garbage. */
const RSS_MAX_MIB = 700;
const SAMPLE_MS = 250;
/** The longest delay of a store's event loop since the previous scrape of its metrics. */
const LAG_METRIC = 'nodejs_eventloop_lag_max_seconds';

test.serial('under a tenfold overload, the master keeps its lease, bounds its memory and loses no Add', async (t) => {
  const { cluster } = await prepare(t, {
    consumers: 0,
    queues: 1,
    // The lease is long, so that unrelated load on the machine cannot make it expire.
    lease_ms: 3_000,
    topic: { store_paxos_max_hold_threads: 10, ...NO_LEADER_BALANCING },
  });
  await cluster.start();
  const master = await cluster.master();
  const { port } = cluster.storeAddress(master);
  const add = request('store/Add', addBody(0, [testItem('x'.repeat(1_000))]));
  const sustainable_per_s = await measureThroughput(port, add);

  const flood = new Flood(port, add, CONNECTIONS);
  t.teardown(() => flood.stop());
  const rss_mib: number[] = [];
  await Promise.all(cluster.stores.map((_, store) => cluster.metric(store, LAG_METRIC)));
  flood.start(OVERLOAD_FACTOR * sustainable_per_s);
  const refused = (): boolean => flood.results.has(String(RetCode.PROPOSE_FAST_REJECT));
  // The flood may end early once a master that kept every request would be above the limit.
  const isEnough = (elapsed_ms: number): boolean =>
    elapsed_ms >= FLOOD_MS || (!IS_SOAK && flood.offered * add.length > RSS_MAX_MIB * 2 ** 20);
  const started_ms = performance.now();
  // On a busy machine the flood takes longer to overload the store, so continue until the first refusal.
  for (let elapsed_ms = 0; !isEnough(elapsed_ms) || !(refused() || elapsed_ms > SETTLE_WITHIN_MS); ) {
    await delay(SAMPLE_MS);
    rss_mib.push(await residentMib(cluster.stores[master]?.pid ?? 0));
    elapsed_ms = performance.now() - started_ms;
  }
  flood.stop();
  const answers = Object.fromEntries(flood.results);
  await logMastership(t, cluster);
  t.log({ sustainable_per_s, offered: flood.offered, answers, rss_max_mib: Math.max(...rss_mib) });

  t.true(Math.max(...rss_mib) < RSS_MAX_MIB);
  t.true((flood.results.get('0') ?? 0) > 0, 'the store still accepts Adds');
  t.true(refused(), 'the store refuses the excess');
  const master_errors = [RetCode.NOT_MASTER, RetCode.NO_MASTER].filter((result) => flood.results.has(String(result)));
  t.deepEqual(master_errors, [], 'the master stays master');
  t.is(await cluster.master(), master);
  const stored = await cluster.metric(master, 'phxqueue_store_queue_items{queue="0"}');
  t.true((stored ?? 0) >= (flood.results.get('0') ?? 0), 'every acknowledged item is stored');
});

/**
 * Logs the evidence that explains a lost mastership. A stalled disk or a clock jump leaves a log line. A lag of the
 * event loop on the master alone points to the server. If the lightly loaded followers lag too, suspect the machine.
 */
async function logMastership(t: ExecutionContext, cluster: LocalCluster): Promise<void> {
  for (const store of cluster.stores.keys()) {
    const lag_max_s = await cluster.metric(store, LAG_METRIC);
    const lines = (await cluster.storeLog(store)).split('\n');
    t.log({
      store,
      lag_max_s,
      log: lines.filter((line) => /MASTERSTAT|stepped down|clock jumped/.test(line)).slice(-12),
    });
  }
}

/** Returns the Adds per second that clients achieve when they wait for each reply. */
async function measureThroughput(port: number, add: Buffer): Promise<number> {
  const until_ms = performance.now() + MEASURE_MS;
  let added = 0;
  const call = async (): Promise<void> => {
    const connection = await RawConnection.open(port);
    while (performance.now() < until_ms) {
      const reply = await connection.exchange(add);
      if (reply.headers.get('x-phxrpc-result') === '0') added += 1;
    }
    connection.close();
  };
  await Promise.all(Array.from({ length: CALLERS }, call));
  return added / (MEASURE_MS / 1000);
}

async function residentMib(pid: number): Promise<number> {
  const status = await readFile(`/proc/${pid}/status`, 'utf8');
  return Number(/^VmRSS:\s+(\d+) kB/m.exec(status)?.[1]) / 1024;
}
