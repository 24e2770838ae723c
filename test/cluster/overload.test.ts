/**
 * Goal: ten times the load that the stores can take costs neither memory nor mastership, and what was acknowledged is there. Method:
 * real processes; the rate of clients that wait for their answers is measured, then clients that do not wait offer ten times as much.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { addBody, testItem } from '../store/requests.js';
import { RawConnection, request } from '../support/raw_connection.js';
import { prepare, SETTLE_WITHIN_MS, STAYING_MASTERS } from './fixture.js';
import { Flood } from './flood.js';

const FULL = process.env['PHXQUEUE_TEST_FULL'] === '1';
const FLOOD_MS = FULL ? 60_000 : 4_000;
const MEASURE_MS = 1_000;
const CALLERS = 64;
const CONNECTIONS = 200;
const TIMES = 10;
/** What one RPC server may hold for bodies is 256 MiB; the rest is the program itself and what waits to be collected. */
const RSS_MAX_MIB = 700;
const SAMPLE_MS = 250;

test('ten times the sustainable load: memory is bounded, the master stays, what was acknowledged is there', async (t) => {
  const { cluster } = await prepare(t, {
    consumers: 0,
    queues: 1,
    // Other programs on this machine must not cost mastership, only the load could.
    lease_ms: 3_000,
    // And it is not brought home meanwhile.
    topic: { store_paxos_max_hold_threads: 10, ...STAYING_MASTERS },
  });
  await cluster.start();
  const master = await cluster.master();
  const { port } = cluster.storeAddress(master);
  const add = request('store/Add', addBody(0, [testItem('x'.repeat(1_000))]));
  const sustainable_per_s = await measure(port, add);

  const flood = new Flood(port, add, CONNECTIONS);
  t.teardown(() => flood.stop());
  const rss_mib: number[] = [];
  flood.start(TIMES * sustainable_per_s);
  const refused = (): boolean => flood.results.has(String(RetCode.PROPOSE_FAST_REJECT));
  const began_ms = performance.now();
  // A machine that is busy with other things takes longer to have too much.
  for (let passed_ms = 0; passed_ms < FLOOD_MS || !(refused() || passed_ms > SETTLE_WITHIN_MS); ) {
    await delay(SAMPLE_MS);
    rss_mib.push(await residentMib(cluster.stores[master]?.pid ?? 0));
    passed_ms = performance.now() - began_ms;
  }
  flood.stop();
  const answers = Object.fromEntries(flood.results);
  const log = await readFile(join(cluster.folder, 'log', `store.${master}`, 'store_main.INFO'), 'utf8');
  t.log(
    log
      .split('\n')
      .filter((line) => /MASTERSTAT/.test(line))
      .slice(-12),
  );
  t.log({ sustainable_per_s, offered: flood.offered, answers, rss_max_mib: Math.max(...rss_mib) });

  t.true(Math.max(...rss_mib) < RSS_MAX_MIB);
  t.true((flood.results.get('0') ?? 0) > 0, 'Adds go on to be taken');
  t.true(refused(), 'what is too much is refused');
  const elsewhere = [RetCode.NOT_MASTER, RetCode.NO_MASTER].filter((result) => flood.results.has(String(result)));
  t.deepEqual(elsewhere, [], 'the master stays master');
  t.is(await cluster.master(), master);
  const kept = await cluster.metric(master, 'phxqueue_store_queue_items{queue="0"}');
  t.true((kept ?? 0) >= (flood.results.get('0') ?? 0), 'what was acknowledged is there');
});

/** Adds a second of clients that wait for each answer. */
async function measure(port: number, add: Buffer): Promise<number> {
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
