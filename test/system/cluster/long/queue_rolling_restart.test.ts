/** Restarts every store in turn while workers hold the leases of long jobs and wait for more jobs. */
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { PhxError } from '../../../../src/ts/errors.js';
import { RECEIVE_WAIT_MS_MAX } from '../../../../src/ts/protocol/queues/limits.js';
import type { QueueClient } from '../../../../src/ts/store_client/queues/queue_client.js';
import type { ReceivedMessage } from '../../../../src/ts/store_client/queues/receiving/received_messages.js';
import { like } from '../../../support/like.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';
import { assertDrained, checkStoresRun, connect, PATIENT, PAXOS_GROUPS, send, startStores } from '../queue_fixture.js';

const QUEUE = 'jobs';
const WORKERS = 3;
/** The size of each set of jobs. Their keys reach every partition. */
const JOBS = 12;
/** It outlasts a failover on a busy machine. The long jobs run longer, so they depend on their extensions. */
const LEASE_MS = 20_000;
const EXTEND_EVERY_MS = 2_000;
/** How each store ends, in the order of the restarts. */
const RESTARTS: readonly ('stop' | 'kill')[] = ['stop', 'stop', 'stop', 'kill', 'kill', 'kill'];

/** Workers that acknowledge a short job at once, and extend the lease of a long job until `finish`. */
class Workers {
  /** The body and the attempt of every delivery. */
  readonly deliveries: string[] = [];
  /** The bodies of the long jobs that have been extended after the end of their first lease. */
  readonly outlasted = new Set<string>();
  readonly #errors: unknown[] = [];
  readonly #jobs: Promise<void>[] = [];
  #acknowledged = 0;
  #is_finishing = false;

  /** Receives until the client is closed. */
  start(client: QueueClient): void {
    void this.#receive(client).catch((error: unknown) => {
      if (!(error instanceof PhxError && error.code === 'CLOSED')) this.#errors.push(error);
    });
  }

  /** Ends the long jobs. */
  async finish(): Promise<void> {
    this.#is_finishing = true;
    await Promise.all(this.#jobs);
  }

  untilAcknowledged(count: number): Promise<void> {
    return this.until(`${count} jobs are acknowledged`, () => this.#acknowledged >= count);
  }

  /** Waits for a condition, and throws as soon as any receive, extension or ack has failed. */
  until(what: string, holds: () => boolean): Promise<void> {
    return until(what, () => {
      if (this.#errors.length > 0) throw this.#errors[0];
      return holds();
    });
  }

  async #receive(client: QueueClient): Promise<void> {
    for (;;) {
      for (const message of await client.receive(QUEUE, { max: 2, wait_ms: RECEIVE_WAIT_MS_MAX, ...PATIENT })) {
        this.#jobs.push(this.#run(client, message).catch((error: unknown) => void this.#errors.push(error)));
      }
    }
  }

  async #run(client: QueueClient, { body, attempt, receipt }: ReceivedMessage): Promise<void> {
    const name = Buffer.from(body).toString();
    const first_lease_ends_ms = performance.now() + LEASE_MS;
    this.deliveries.push(`${name}, attempt ${attempt}`);
    while (name.startsWith('long') && !this.#is_finishing) {
      const is_past_first_lease = performance.now() > first_lease_ends_ms;
      const [error] = await client.leases.extend(QUEUE, [receipt], PATIENT);
      if (error !== null) throw error;
      if (is_past_first_lease) this.outlasted.add(name);
      await delay(EXTEND_EVERY_MS);
    }
    const [error] = await client.leases.ack(QUEUE, [receipt], PATIENT);
    if (error !== null) throw error;
    this.#acknowledged += 1;
  }
}

test.serial(
  'rolling restarts, graceful and by kill -9, repeat no running job and keep waiting workers served',
  async (t) => {
    t.timeout(10 * TEST_TIMEOUT_MS);
    const cluster = await startStores(t);
    const client = connect(t, cluster);
    await client.catalog.createQueue(QUEUE, { partitions: PAXOS_GROUPS, lease_ms: LEASE_MS }, PATIENT);
    const workers = new Workers();
    for (let worker = 0; worker < WORKERS; worker += 1) workers.start(connect(t, cluster));
    const sent: string[] = [];
    const sendJobs = async (kind: string, key_prefix: string): Promise<void> => {
      const names = Array.from({ length: JOBS }, (_, index) => `${kind} ${index}`);
      sent.push(...names);
      const messages = names.map((name, index) => ({ body: Buffer.from(name), key: `${key_prefix}-${index}` }));
      await send(client, QUEUE, messages);
    };
    let short_jobs = 0;
    let slowest_ms = 0;
    const runShortJobs = async (kind: string): Promise<void> => {
      await sendJobs(kind, 'short');
      const sent_at_ms = performance.now();
      short_jobs += JOBS;
      await workers.untilAcknowledged(short_jobs);
      slowest_ms = Math.max(slowest_ms, performance.now() - sent_at_ms);
    };

    await sendJobs('long', 'long');
    await sendJobs('blocked', 'long');
    await workers.until('the long jobs run', () => workers.deliveries.length >= JOBS);
    for (const [restart, how] of RESTARTS.entries()) {
      const store = restart % cluster.stores.length;
      const server = cluster.stores[store];
      await checkStoresRun(cluster);
      await server?.[how]();
      t.is(await server?.describeExit(), how === 'stop' ? 'exit code 0' : 'signal SIGKILL');
      await runShortJobs(`during restart ${restart}, job`);
      server?.start();
      await cluster.storeReady(store);
      await runShortJobs(`after restart ${restart}, job`);
    }
    await workers.until('the long jobs have outlasted their first leases', () => workers.outlasted.size === JOBS);
    const overtaking = workers.deliveries.filter((delivery) => delivery.startsWith('blocked'));
    t.deepEqual(overtaking, [], 'a running job blocks the next job of its key');
    await workers.finish();
    await workers.untilAcknowledged(sent.length);
    await assertDrained(t, { cluster, client }, QUEUE, sent.length);

    t.log(`${sent.length} jobs; the slowest set of short jobs took ${slowest_ms.toFixed(0)} ms after its send`);
    t.deepEqual(workers.deliveries.toSorted(), sent.map((name) => `${name}, attempt 1`).toSorted());
    like(t, (await client.admin.stats(QUEUE, PATIENT)).groups, [{ received: sent.length }]);
  },
);
