/** Senders and workers that write a ledger, and the reading of all that a restored cluster has. */
import { randomBytes } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import { type Client, createClient } from '../../../src/ts/client.js';
import type { Random } from '../../support/random.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import type { Contents, Delivery, Entry } from './checker.js';

const QUIET = { debug() {}, info() {}, warn() {}, error() {} };
const QUEUE = 'orders';
const KEYS = 200;
/** A send leaves this often on average, so that some fall into the few milliseconds of a mark. */
const SEND_EVERY_MS = 4;
const UNCONFIRMED_MAX = 500;
/** This bounds the ledger, and the time that a restored cluster takes to deliver everything. */
const MESSAGES_MAX = 200_000;
const BODY_BYTES_MAX = 1_000;
const HANDLER_MS_MAX = 60;
/** It compresses well, so it fills the nodes' logs and not the bucket. */
const BULK_BODY = 'bulk'.repeat(128 * 1024);
const BULK_EVERY_MS = 100;
const BULK_MESSAGES_MAX = 5_000;

/** A keyed load on one queue. Its workers keep up with one group, and leave the other one untouched. */
export class Load {
  readonly ledger: Entry[] = [];
  /** The errors of sends. The client waits out every outage, so none is expected. */
  readonly failures: string[] = [];
  readonly #client: Client;
  readonly #random: Random;
  readonly #loops: Promise<void>[] = [];
  #is_stopped = false;

  constructor(urls: readonly string[], random: Random) {
    this.#client = clientOf(urls);
    this.#random = random;
  }

  async start(): Promise<void> {
    const settings = { partitions: 8, groups: ['worked', 'untouched'], leaseMs: 3_000, maxAttempts: 100 };
    await this.#client.createQueue(QUEUE, settings);
    this.#client.queue<string>(QUEUE).work(
      async (message) => {
        await delay(this.#random.integer(0, HANDLER_MS_MAX));
        const entry = this.ledger[Number.parseInt(message.body, 10)];
        if (entry !== undefined) entry.handled_ms ??= Date.now();
        await message.ack();
        if (entry !== undefined) entry.acknowledged_ms ??= Date.now();
      },
      { group: 'worked', concurrency: 32 },
    );
    this.#loops.push(this.#sendAll());
  }

  /** Passes up to 5 MiB a second through a queue without a history. The ledger does not have these messages. */
  async startBulk(): Promise<void> {
    await this.#client.createQueue('bulk', { historyMs: 0 });
    const queue = this.#client.queue<string>('bulk');
    queue.work(() => undefined);
    const sendAll = async (): Promise<void> => {
      for (let count = 0; count < BULK_MESSAGES_MAX && !this.#is_stopped; count += 1)
        await Promise.all([queue.send(BULK_BODY), delay(BULK_EVERY_MS)]);
    };
    this.#loops.push(sendAll().catch((error: unknown) => this.#noteFailure(error)));
  }

  /** Gives the open calls up, so that none reaches a restored cluster. */
  async stop(): Promise<void> {
    this.#is_stopped = true;
    await Promise.all([this.#client.close({ timeoutMs: 0 }), ...this.#loops]);
  }

  async #sendAll(): Promise<void> {
    let unconfirmed = 0;
    while (!this.#is_stopped && this.ledger.length < MESSAGES_MAX) {
      await delay(this.#random.wait(SEND_EVERY_MS));
      if (unconfirmed >= UNCONFIRMED_MAX) continue;
      unconfirmed += 1;
      void this.#send().then(() => {
        unconfirmed -= 1;
      });
    }
  }

  /** The body is random, so that it takes space in the bucket. */
  async #send(): Promise<void> {
    const key = `key-${this.#random.integer(1, KEYS)}`;
    const body = `${this.ledger.length} ${randomBytes(this.#random.integer(0, BODY_BYTES_MAX)).toString('base64')}`;
    const entry: Entry = { key, body, sent_ms: Date.now() };
    this.ledger.push(entry);
    try {
      const { id } = await this.#client.queue<string>(QUEUE).send(body, { key });
      entry.confirmed = { id, at_ms: Date.now() };
    } catch (error) {
      this.#noteFailure(error);
    }
  }

  #noteFailure(error: unknown): void {
    if (!this.#is_stopped) this.failures.push(`a send has failed: ${error}`);
  }
}

/** Receives and acknowledges every message of a restored cluster. */
export async function drain(urls: readonly string[]): Promise<Contents> {
  const client = clientOf(urls);
  const queue = client.queue<string>(QUEUE);
  const drainGroup = async (group: string): Promise<Delivery[]> => {
    const deliveries: Delivery[] = [];
    let is_empty = false;
    const makesProgress = async (): Promise<boolean> => {
      const messages = await queue.receive({ group, max: 1_000, perKey: 5, waitMs: 0, leaseMs: TEST_TIMEOUT_MS });
      deliveries.push(...messages.map(({ id, key, body }) => ({ id, key, body })));
      await Promise.all(messages.map((message) => message.ack()));
      if (messages.length > 0) return true;
      const counts = (await queue.info()).groups.find(({ name }) => name === group);
      is_empty = counts?.ready === 0 && counts.inFlight === 0 && counts.delayed === 0;
      return is_empty;
    };
    // A long campaign leaves many messages, so the time limit is for each batch.
    while (!is_empty) await until(`the group ${group} delivers, or is empty`, makesProgress, 0);
    return deliveries;
  };
  try {
    const [worked, untouched] = await Promise.all([drainGroup('worked'), drainGroup('untouched')]);
    return { worked, untouched };
  } finally {
    await client.close({ timeoutMs: 0 });
  }
}

/** Returns a quiet client that waits out every outage. */
export function clientOf(urls: readonly string[]): Client {
  return createClient(urls, { logger: QUIET, timeoutMs: TEST_TIMEOUT_MS });
}
