/** Kills masters and worker processes with SIGKILL while messages are sent to a named queue and handled. */
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import test, { type ExecutionContext } from 'ava';
import type { LocalCluster } from '../../../../harness/local_cluster.js';
import { ServerProcess } from '../../../../harness/server_process.js';
import { assert } from '../../../../src/ts/errors.js';
import type { QueueClient } from '../../../../src/ts/store_client/queues/queue_client.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';
import {
  assertDrained,
  checkStoresRun,
  connect,
  PATIENT,
  PAXOS_GROUPS,
  send,
  startStores,
  topologyOf,
} from '../queue_fixture.js';
import { deliveriesOf, findViolations } from '../queue_history.js';
import { Journal } from '../queue_journal.js';
import type { Job, WorkerConf } from '../queue_worker.js';

const QUEUE = 'payments';
const KEYS = 1_000;
const WORKERS = 8;
/**
 * Each round sends its share of the messages, and kills a master and some workers meanwhile. A Paxos group needs
 * several rounds to reach the 1,000 instances of its first checkpoint.
 */
const ROUNDS = IS_SOAK ? 20 : 6;
const ROUND_MESSAGES = 5_000;
const MESSAGES = ROUNDS * ROUND_MESSAGES;
const BATCH_MESSAGES = 100;
/** This many consecutive messages share a key, so that a reply can hold several messages of one key. */
const RUN_MESSAGES = 4;
/** Without history the log is truncated early, so replicas restart from checkpoints. */
const SETTINGS = { partitions: 3, lease_ms: 5_000, max_attempts: 0, backoff_min_ms: 50, history_ms: 0 };
const FREQUENT_CHECKPOINTS = { store_make_cp_interval_s: 1, store_paxos_hold_log_count: 50 };
const POLL_MS = 100;

test.serial('loses, reorders and repeats no acknowledged message while masters and workers are killed', async (t) => {
  t.timeout(ROUNDS * 2 * TEST_TIMEOUT_MS);
  const cluster = await startStores(t, FREQUENT_CHECKPOINTS);
  const client = connect(t, cluster);
  await client.catalog.createQueue(QUEUE, SETTINGS, PATIENT);
  const journal_path = join(cluster.folder, 'journal');
  const journal = new Journal(journal_path);
  t.teardown(() => journal.close());
  const workers = await startWorkers(t, cluster, journal_path);
  let worker_kills = 0;
  const restartKilledWorkers = async (): Promise<void> => {
    for (const worker of workers.filter(({ running }) => !running)) {
      t.is(await worker.describeExit(), 'signal SIGKILL');
      worker_kills += 1;
      worker.start();
    }
  };
  const untilAcknowledged = (count: number): Promise<void> => {
    const isReached = async (): Promise<boolean> => {
      await restartKilledWorkers();
      return ((await client.admin.stats(QUEUE, PATIENT)).groups[0]?.acknowledged ?? 0) >= count;
    };
    return until(`${count} messages are acknowledged`, isReached, POLL_MS);
  };
  await until('all workers have started', () => journal.read().length === WORKERS, POLL_MS);

  const sent = new Map<string, string[]>();
  for (let round = 0; round < ROUNDS; round += 1) {
    const [start, middle, end] = [round * ROUND_MESSAGES, (round + 0.5) * ROUND_MESSAGES, (round + 1) * ROUND_MESSAGES];
    await sendRange(client, sent, start, middle);
    const master = await cluster.master(round % PAXOS_GROUPS);
    await checkStoresRun(cluster);
    // The kills hit the second half's sends, and the workers that are still busy.
    const sending = sendRange(client, sent, middle, end);
    const killMidway = async (): Promise<void> => {
      // One round trip lets the first send reach the stores.
      await client.admin.stats(QUEUE, PATIENT);
      const busy = journal.read().findLast(({ event }) => event === 'received')?.worker ?? 0;
      await Promise.all([cluster.stores[master]?.kill(), workers[busy]?.kill()]);
      await restartKilledWorkers();
    };
    await Promise.all([sending, killMidway()]);
    cluster.stores[master]?.start();
    await cluster.storeReady(master);
    await untilAcknowledged(middle);
  }
  await untilAcknowledged(MESSAGES);
  await assertDrained(t, { cluster, client }, QUEUE, MESSAGES);
  await restartKilledWorkers();

  // The workers kept receiving during the reconciliation, so the journal also shows a late redelivery.
  const records = journal.read();
  t.is(new Set([...sent.values()].flat()).size, MESSAGES, 'every message has an id of its own');
  t.is(sent.size, KEYS);
  t.deepEqual(findViolations(sent, records).slice(0, 20), []);
  const received_by_worker = workers.map((_, index) => {
    const own = records.filter(({ worker }) => worker === index);
    return deliveriesOf(own, 'received').length;
  });
  const received = deliveriesOf(records, 'received');
  const failed = new Set(deliveriesOf(records, 'failed').map(({ id, attempt }) => `${id}/${attempt}`));
  const expired = received.filter(({ id, attempt }) => attempt > 1 && !failed.has(`${id}/${attempt - 1}`));
  const leases = (await client.admin.stats(QUEUE, PATIENT)).groups[0]?.received ?? 0;
  t.log({
    master_kills: ROUNDS,
    worker_kills,
    redeliveries: received.length - MESSAGES,
    never_recorded: leases - received.length,
    after_failure: failed.size,
    after_expiry: expired.length,
    handled_again: deliveriesOf(records, 'handled').length - MESSAGES,
    received_by_worker: received_by_worker.join(' '),
    checkpoint_instance: await cluster.metric(0, 'phxqueue_paxos_checkpoint_instance{group="0"}'),
  });
  t.true(leases >= received.length, 'the store has counted every delivery');
  t.false(received_by_worker.includes(0), 'every worker got work');
  t.true(failed.size > 0, 'some handlers failed');
  t.true(expired.length > 0, 'the messages of killed workers were delivered again');
});

/** Starts the worker processes. Every second one accepts several messages of a key in one reply. */
async function startWorkers(t: ExecutionContext, cluster: LocalCluster, journal_path: string) {
  const { folder } = cluster;
  const launcher = fileURLToPath(new URL('../queue_worker.js', import.meta.url));
  const workers: ServerProcess[] = [];
  t.teardown(async () => {
    await Promise.all(workers.map((worker) => worker.kill()));
  });
  for (let worker = 0; worker < WORKERS; worker += 1) {
    const per_key = worker % 2 === 0 ? 1 : RUN_MESSAGES;
    const settings: WorkerConf = { worker, topology: topologyOf(cluster), queue: QUEUE, journal_path, per_key };
    const conf = join('etc', `worker.${worker}.json`);
    await writeFile(join(folder, conf), JSON.stringify(settings));
    const child = new ServerProcess({ name: `worker ${worker}`, launcher, conf, folder });
    workers.push(child);
    child.start();
  }
  return workers;
}

/** Sends the messages numbered from `start` to before `end`, and adds their ids to `sent`. */
async function sendRange(client: QueueClient, sent: Map<string, string[]>, start: number, end: number): Promise<void> {
  for (let first = start; first < end; first += BATCH_MESSAGES) {
    const messages = Array.from({ length: BATCH_MESSAGES }, (_, index) => messageNumbered(first + index));
    const ids = await send(client, QUEUE, messages);
    for (const [index, { key }] of messages.entries()) {
      const id = ids[index];
      assert(id !== undefined, 'a send returns an id for each message');
      sent.set(key, [...(sent.get(key) ?? []), id]);
    }
  }
}

function messageNumbered(number: number): { key: string; body: Buffer } {
  const run = Math.floor(number / RUN_MESSAGES);
  const job: Job = {
    position: Math.floor(run / KEYS) * RUN_MESSAGES + (number % RUN_MESSAGES),
    // The divisors are prime, so that failures reach all keys and all positions in a run.
    failures: number % 499 === 0 ? 2 : Number(number % 47 === 0),
    kills: number % ROUND_MESSAGES === BATCH_MESSAGES + 1,
  };
  return { key: `account-${run % KEYS}`, body: Buffer.from(JSON.stringify(job)) };
}
