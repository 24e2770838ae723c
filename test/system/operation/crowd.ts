/** Many clients that keep connecting, sending and working, however the cluster fares. */
import { setTimeout as delay } from 'node:timers/promises';
import type { ExecutionContext } from 'ava';
import type { Client } from '../../../src/ts/index.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { range } from './numbers.js';
import { CONFIRMED, nodeSender, QUEUE, type Send, timedSend } from './senders.js';
import type { TlsCluster } from './tls_cluster.js';

const PAUSE_MS = 1_000;
const ROUNDS_MAX = (3 * TEST_TIMEOUT_MS) / PAUSE_MS;
/** One in this many sends is made by a new client, like that of a script. */
const NEW_CLIENT_EVERY = 10;

/** Each client has a worker, and sends once a second without waiting for the replies. */
export class Crowd {
  /** The finished sends. */
  readonly sends: Send[] = [];
  /** The bodies that the workers have handled, by message id. */
  readonly handled = new Map<string, string>();
  readonly #cluster: TlsCluster;
  readonly #lasting: readonly Client[];
  readonly #open: Set<Client>;
  readonly #calls: Promise<void>[] = [];
  /** When the latest confirmed send of each lasting client began, and that of any new one. */
  readonly #served_ms = new Map<Client | 'new', number>();
  #is_stopped = false;

  /** The queue must exist. The clients are closed after the test. */
  static async start(t: ExecutionContext, cluster: TlsCluster, clients: number): Promise<Crowd> {
    return new Crowd(t, cluster, await Promise.all(range(clients).map(() => cluster.connect())));
  }

  private constructor(t: ExecutionContext, cluster: TlsCluster, clients: readonly Client[]) {
    this.#cluster = cluster;
    this.#lasting = clients;
    this.#open = new Set(clients);
    t.teardown(async () => {
      this.#is_stopped = true;
      await Promise.all([...this.#open].map((client) => client.close({ timeoutMs: 0 })));
    });
    for (const [index, client] of clients.entries()) {
      const options = { concurrency: 8, onError: (): void => undefined };
      client.queue<string>(QUEUE).work(({ id, body }) => void this.handled.set(id, body), options);
      void this.#offer(client, index);
    }
  }

  /** Makes each lasting client begin `count` sends at once. */
  burst(count: number): void {
    for (const client of this.#lasting) {
      for (const _ of range(count)) this.#calls.push(this.#send(client, this.#nextBody()));
    }
  }

  /** Waits until each lasting client, and a new one, has a confirmation for a send that begins after this call. */
  served(): Promise<void> {
    const from_ms = performance.now();
    const isServed = (sender: Client | 'new'): boolean => (this.#served_ms.get(sender) ?? 0) > from_ms;
    return until('every client has a send confirmed', () => this.#lasting.every(isServed) && isServed('new'));
  }

  /** Waits until all sends have ended. The workers continue. */
  async stopSending(): Promise<void> {
    this.#is_stopped = true;
    await Promise.all(this.#calls);
  }

  async #offer(client: Client, index: number): Promise<void> {
    await delay((PAUSE_MS * index) / this.#lasting.length);
    for (let round = 0; round < ROUNDS_MAX && !this.#is_stopped; round += 1) {
      const body = this.#nextBody();
      this.#calls.push(
        (round + index) % NEW_CLIENT_EVERY === 0 ? this.#connectAndSend(body) : this.#send(client, body),
      );
      await delay(PAUSE_MS);
    }
  }

  #nextBody(): string {
    return `job-${this.#calls.length}`;
  }

  async #connectAndSend(body: string): Promise<void> {
    const client = await this.#cluster.connect().catch(() => null);
    if (client === null) return;
    this.#open.add(client);
    if (!this.#is_stopped) await this.#send(client, body, 'new');
    this.#open.delete(client);
    await client.close({ timeoutMs: 0 });
  }

  async #send(client: Client, body: string, sender: Client | 'new' = client): Promise<void> {
    const send = await timedSend(nodeSender(client.queue<string>(QUEUE)), body);
    this.sends.push(send);
    if (send.outcome === CONFIRMED) this.#served_ms.set(sender, send.ended_ms - send.took_ms);
  }
}
