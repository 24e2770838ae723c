/** Keeps enqueuing items and holding locks during an upgrade, with the client libraries of several builds at once. */
import { setTimeout as delay } from 'node:timers/promises';
import type { ExecutionContext } from 'ava';
import { DeliveryLedger } from '../../harness/delivery_ledger.js';
import type * as Sdk from '../../src/ts/index.js';
import { like } from '../support/like.js';
import { IS_SOAK } from '../support/tiers.js';
import { LONG_PRODUCER_TIMEOUTS, TEST_TIMEOUT_MS, until } from '../support/waiting.js';
import { CURRENT, type Deployment } from './deployment.js';
import { importEntry } from './names/sdk.js';

const KEYS_PER_BUILD = 8;
const PAUSE_MS = 100;
const SLOW_PAUSE_MS = IS_SOAK ? PAUSE_MS : 2_000;
const ECHO_HANDLE_ID = 2;
/** Shorter than a rolling restart, so a lock survives only if it is renewed throughout. */
const LOCK_LEASE_MS = 20_000;

/**
 * Producers and lock holders that run until `finish`. The output of the deployment's consumers is compared with the
 * enqueued items.
 */
export class Traffic {
  readonly #t: ExecutionContext;
  readonly #deployment: Deployment;
  /** Compares the items acknowledged to the producer with the items that consumers received. */
  readonly #ledger = new DeliveryLedger();
  readonly #failures: string[] = [];
  readonly #loops: Promise<void>[] = [];
  readonly #locks: { readonly held: Sdk.HeldLock; readonly client: Sdk.LockClient }[] = [];
  #pause_ms = PAUSE_MS;
  #stopped = false;

  constructor(t: ExecutionContext, deployment: Deployment) {
    this.#t = t;
    this.#deployment = deployment;
    for (const consumer of deployment.consumers) consumer.onLine = (line) => this.#ledger.consumeLine(line);
  }

  /** Adds a producer and a lock holder that use the SDK of a build. */
  async addClients(build: string): Promise<void> {
    const { Producer, LockClient } = await importEntry<typeof Sdk>(build, 'phxqueue');
    const { global_config_path } = this.#deployment;
    const producer = await Producer.open({ global_config_path, socket_timeout_ms: 30_000, ...LONG_PRODUCER_TIMEOUTS });
    const client = await LockClient.open({ global_config_path, timeout_ms: LOCK_LEASE_MS });
    this.#t.teardown(async () => {
      this.#stopped = true;
      await Promise.all([producer.close(), client.close()]);
    });
    this.#locks.push({ client, held: await client.acquire(`lock ${this.#locks.length}`, { lease_ms: LOCK_LEASE_MS }) });
    for (let count = 0; count < KEYS_PER_BUILD; count += 1)
      this.#loops.push(this.#produce(producer, this.#loops.length + 1));
  }

  /** Lowers the rate until the next call of `flows`, so that the load does not starve a server that starts. */
  slowDown(): void {
    this.#pause_ms = SLOW_PAUSE_MS;
  }

  /** Waits until the consumers have handled more items than the producers had enqueued before this call. */
  async flows(after: string): Promise<void> {
    this.#pause_ms = PAUSE_MS;
    const target = this.#ledger.balance().acknowledged + 2 * this.#loops.length;
    await until(
      `items flow after ${after}`,
      () => this.#failures.length > 0 || this.#ledger.balance().consumed >= target,
    );
    this.#t.deepEqual(this.#failures, [], `no enqueue failed up to ${after}`);
  }

  /** Stops the load. Asserts that no enqueue failed, no item is lost or out of order, and no lock was lost. */
  async finish(): Promise<void> {
    const t = this.#t;
    this.#stopped = true;
    await Promise.all(this.#loops);
    // `settled` waits until every acknowledged item has been consumed.
    await this.#ledger.settled(TEST_TIMEOUT_MS);
    t.log(this.#ledger.balance());
    t.deepEqual(this.#failures, []);
    like(t, this.#ledger.balance(), { missing: 0, out_of_order: 0 });
    for (const { held, client } of this.#locks) {
      t.true(held.held, `${held.key} is held`);
      t.is(await client.tryAcquire(held.key, { lease_ms: LOCK_LEASE_MS }), null, `the servers know ${held.key}`);
    }
    const { code, stdout } = await this.#deployment.run(CURRENT, 'store_tool_main', 'reconcile');
    t.is(code, 0, stdout);
  }

  async #produce(producer: Sdk.Producer, key: number): Promise<void> {
    try {
      while (!this.#stopped) {
        const buffer = DeliveryLedger.payload(key, this.#ledger.acknowledged(key) + 1);
        await producer.enqueue({ pub_id: 1, handle_id: ECHO_HANDLE_ID, uin: key, buffer });
        this.#ledger.acknowledge(key);
        for (let paused_ms = 0; paused_ms < this.#pause_ms; paused_ms += PAUSE_MS) await delay(PAUSE_MS);
      }
    } catch (error) {
      this.#failures.push(`key ${key}: ${error}`);
    }
  }
}
