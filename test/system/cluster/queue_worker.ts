/** A worker process: `node queue_worker.js -c FILE`. It handles a named queue's messages until it is killed. */
import { readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { assert } from '../../../src/ts/errors.js';
import type { QueueError } from '../../../src/ts/protocol/queues/errors.js';
import { parseReceipt } from '../../../src/ts/protocol/queues/ids.js';
import type { Topology } from '../../../src/ts/store_client/queues/connection/connection.js';
import { QueueClient } from '../../../src/ts/store_client/queues/queue_client.js';
import type { ReceivedMessage } from '../../../src/ts/store_client/queues/receiving/received_messages.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { type Delivery, Journal, type JournalRecord } from './queue_journal.js';

/** The content of a worker's configuration file. */
export interface WorkerConf {
  readonly worker: number;
  readonly topology: Topology;
  readonly queue: string;
  readonly journal_path: string;
  readonly per_key: number;
}

/** The body of a message, as JSON. */
export interface Job {
  readonly position: number;
  /** The handler fails in this many attempts. */
  readonly failures: number;
  /** Whether the first attempt kills the worker, which then holds the leases of a whole reply. */
  readonly kills: boolean;
}

const PATIENT = { timeout_ms: TEST_TIMEOUT_MS };
const RECEIVE = { max: 20, wait_ms: 20_000, ...PATIENT };
/** The duration of the work on one reply. It leaves time for another worker to overtake, if the store allowed that. */
const WORK_MS = 5;

const conf: WorkerConf = JSON.parse(readFileSync(process.argv.at(-1) ?? '', 'utf8'));
const journal = new Journal(conf.journal_path);
const client = new QueueClient({ topology: () => conf.topology });
const queue = await client.catalog.getQueue(conf.queue, PATIENT);
const parent = process.ppid;

record('started', []);
// The parent changes if the test's process dies, and no other process would stop this worker.
while (process.ppid === parent) {
  const messages = await client.receive(conf.queue, { per_key: conf.per_key, ...RECEIVE });
  if (messages.length > 0) await work(messages);
}
await client.close();

async function work(messages: readonly ReceivedMessage[]): Promise<void> {
  record('received', messages);
  await delay(WORK_MS);
  const handled: ReceivedMessage[] = [];
  const failed: ReceivedMessage[] = [];
  for (const message of messages) {
    // The nack withdraws the later messages of its key.
    if (failed.some(({ key }) => key === message.key)) continue;
    const { failures, kills } = jobOf(message);
    if (kills && message.attempt === 1) process.kill(process.pid, 'SIGKILL');
    (message.attempt <= failures ? failed : handled).push(message);
  }
  if (handled.length > 0) {
    record('handled', handled);
    const results = checked(await client.leases.ack(conf.queue, receiptsOf(handled), PATIENT));
    const acked = handled.filter((_, index) => results[index] === null);
    record('acked', acked);
  }
  if (failed.length > 0) {
    record('failed', failed);
    checked(await client.leases.nack(conf.queue, receiptsOf(failed), PATIENT));
  }
}

/** A lease may expire during a failover. Any other error ends the process, which fails the test. */
function checked(results: readonly (QueueError | null)[]): readonly (QueueError | null)[] {
  for (const error of results) if (error !== null && error.reason !== 'lease_lost') throw error;
  return results;
}

function record(event: JournalRecord['event'], messages: readonly ReceivedMessage[]): void {
  journal.append({ worker: conf.worker, event, deliveries: messages.map(toDelivery) });
}

function toDelivery(message: ReceivedMessage): Delivery {
  const { id, key, attempt } = message;
  const receipt = parseReceipt(queue, message.receipt);
  assert(receipt !== null, 'a receipt belongs to the queue that issued it');
  return { id, key, position: jobOf(message).position, lease: receipt.lease, attempt };
}

function jobOf({ body }: ReceivedMessage): Job {
  return JSON.parse(Buffer.from(body).toString());
}

function receiptsOf(messages: readonly ReceivedMessage[]): string[] {
  return messages.map(({ receipt }) => receipt);
}
