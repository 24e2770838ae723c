import { fileURLToPath } from 'node:url';
import test from 'ava';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { DeadLetters } from '../../src/ts/producer/dead_letter_client.js';
import type { EnqueueItem } from '../../src/ts/producer/item.js';
import type { Producer } from '../../src/ts/producer/producer.js';
import { EnqueueError } from '../../src/ts/store_client/enqueue_error.js';
import { PATIENCE_MS, until } from '../support/patience.js';
import { assertBalanced, deploy, SETTLE_WITHIN_MS } from './fixture.js';

const ITEMS = process.env['PHXQUEUE_TEST_FULL'] === '1' ? 100_000 : 5_000;
const KEYS = 1_000;
const STORE_ID = 1;
const GROUPS = [1, 2];
const TROUBLE_HANDLE_ID = 3;
const FAILING = 40;
const HANGING = 2;
const POLL_MS = 100;

const module = (path: string): string => fileURLToPath(new URL(path, import.meta.url));

test.serial(
  'two groups get everything in the order of its keys while workers, a consumer and the master are killed',
  async (t) => {
    // Goal: nothing acknowledged is lost, keys keep their order, what fails for good is among the dead letters of each group.
    // Method: 3 stores, 3 consumers with 2 workers, 20 queues, 1,000 keys; beside them items that fail, and that hang.
    const { cluster, ledger, load, producer } = await deploy(
      t,
      {
        queues: 20,
        groups: 4,
        consumers: 3,
        nproc: 2,
        consumer_groups: GROUPS,
        // Only those that hang are cut, not those that a busy machine holds up.
        topic: { consumer_handler_deadline_ms: 5_000, consumer_handler_grace_ms: 1_000 },
        handlers: {
          2: module('../../src/ts/consumer/handlers/echo.js'),
          [TROUBLE_HANDLE_ID]: module('../support/handlers/trouble.js'),
        },
      },
      { keys: KEYS },
    );
    const running = load.run(ITEMS);
    const all = ITEMS * GROUPS.length;
    t.true(await ledger.reached(all / 10, SETTLE_WITHIN_MS));
    await enqueueTrouble(producer);
    for (const consumer of [0, 1]) await killWorker(cluster, consumer);
    t.true(await ledger.reached((all * 3) / 10, SETTLE_WITHIN_MS));
    await cluster.consumers[2]?.kill();
    cluster.consumers[2]?.start();
    t.true(await ledger.reached((all * 5) / 10, SETTLE_WITHIN_MS));
    const master = await cluster.master(0);
    await cluster.stores[master]?.kill();
    cluster.stores[master]?.start();
    t.true(await ledger.reached((all * 7) / 10, SETTLE_WITHIN_MS));
    await killWorker(cluster, 2);
    await running;
    await assertBalanced(t, ledger, ITEMS);
    const expected = GROUPS.flatMap((group) =>
      Array.from({ length: FAILING + HANGING }, (_, n) => `${group}/${n + 1}`),
    );
    const letters = new DeadLetters({ global_config_path: cluster.global_config_path, failover_wait_ms: PATIENCE_MS });
    t.teardown(() => letters.close());
    await until('all are dead letters', async () => (await letters.list(STORE_ID)).length >= expected.length, POLL_MS);
    const found = await letters.list(STORE_ID);
    const failed = await Promise.all(
      found.map(async ({ letter_id, consumer_group_id }) => {
        const opened = await letters.show(STORE_ID, letter_id);
        return `${consumer_group_id}/${opened?.item.meta?.uin}`;
      }),
    );
    t.deepEqual(failed.sort(), expected.sort());
  },
);

/** Items that fail or hang, each with a key of its own. */
async function enqueueTrouble(producer: Producer): Promise<void> {
  for (let uin = 1; uin <= FAILING + HANGING; uin += 1) {
    const buffer = uin <= FAILING ? 'fail' : 'hang';
    const item = { pub_id: 1, handle_id: TROUBLE_HANDLE_ID, uin: BigInt(uin), buffer };
    await until(`item ${uin} is enqueued`, () => enqueued(producer, item), POLL_MS);
  }
}

/** At least once, as the rest of the load. */
async function enqueued(producer: Producer, item: EnqueueItem): Promise<boolean> {
  try {
    await producer.enqueue(item);
    return true;
  } catch (error) {
    if (error instanceof EnqueueError && (error.retryable || error.outcome_unknown)) return false;
    throw error;
  }
}

/** Waits for a worker of the consumer, if all of them are being replaced. */
async function killWorker(cluster: LocalCluster, consumer: number): Promise<void> {
  const killsOne = async (): Promise<boolean> => {
    const [pid] = await cluster.workerPids(consumer);
    return pid !== undefined && isKilled(pid);
  };
  await until(`consumer ${consumer} has a worker to kill`, killsOne, POLL_MS);
}

/** Kills a process; false if it is gone already. */
function isKilled(pid: number): boolean {
  try {
    return process.kill(pid, 'SIGKILL');
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ESRCH') return false;
    throw error;
  }
}
