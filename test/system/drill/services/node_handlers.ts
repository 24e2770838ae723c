/** The shop's handlers in Node.js. The other languages do the same, and share each group with these. */
import { once } from 'node:events';
import { request } from 'node:http';
import type pg from 'pg';
import { type Client, type Message, NonRetryableError } from '../../../../src/ts/client.js';
import { inbox, outbox } from '../../../../src/ts/postgres.js';
import type { Effect, Entry } from '../checker.js';
import type { Provider } from '../providers.js';
import type { Order, Role } from './commands.js';

/** What the handlers work with. `providers` is a URL. */
export interface Connections {
  readonly client: Client;
  readonly pool: pg.Pool;
  readonly providers: string;
  /** Set while a faulty release is deployed. */
  bug?: Entry | undefined;
}

const BUSY_MS = 250;
const WAIT_FOR_REDRIVE = { onDeadChild: 'wait' } as const;

/** Returns the handler of a role. */
export function handlerOf(role: Role, connections: Connections): (message: Message<Order>) => Promise<unknown> {
  return (message) => {
    const job = new Job(connections, message);
    if (role === 'sell' || role === 'pack' || role === 'credit' || role === 'receipt') return job[role]();
    if (role === 'payout') return job.call(role, message.idempotencyKey, message.headers['scheduled-for']);
    return job.call(role, message.idempotencyKey);
  };
}

/** Runs `work` in a transaction, and commits unless it throws. */
export async function inTransaction<T>(pool: pg.Pool, work: (tx: pg.PoolClient) => Promise<T>): Promise<T> {
  const tx = await pool.connect();
  try {
    await tx.query('begin');
    const value = await work(tx);
    await tx.query('commit');
    tx.release();
    return value;
  } catch (error) {
    tx.release(true);
    throw error;
  }
}

/** One delivery of an order. */
class Job {
  readonly #connections: Connections;
  readonly #message: Message<Order>;

  constructor(connections: Connections, message: Message<Order>) {
    this.#connections = connections;
    this.#message = message;
  }

  async sell(): Promise<void> {
    const { body: order, step } = this.#message;
    const { client, pool } = this.#connections;
    if (!(await this.call('stock', ''))) return;
    await this.#callInStep('charge');
    await step.run('book', () =>
      inbox.claim(pool, this.#message, async (tx) => {
        await this.#write(tx, 'booking');
        await outbox.send(tx, client.queue('accounts'), order);
      }),
    );
    if (order.expires_at_ms !== undefined) {
      const timeoutMs = Math.max(1, order.expires_at_ms - Date.now());
      if (!(await step.waitFor('approved', { timeoutMs }))) return this.#callInStep('expiry');
    }
    await step.invoke('pack', client.queue('packing'), order, WAIT_FOR_REDRIVE);
    await step.spawn('ship', client.queue('shipments'), [{ body: order }]);
    this.#followUp();
  }

  async pack(): Promise<void> {
    const { body: order, step } = this.#message;
    await this.#callInStep('packing');
    await step.invoke('label', this.#connections.client.queue('labels'), order, WAIT_FOR_REDRIVE);
  }

  async credit(): Promise<void> {
    if ((await this.call('stock', '')) && (await this.call('charge', this.#message.idempotencyKey))) this.#followUp();
  }

  async receipt(): Promise<void> {
    if (!(await this.call('receipt', this.#message.idempotencyKey))) return;
    await inbox.claim(this.#connections.pool, this.#message, async (tx) => {
      await this.#write(tx, 'points');
      await this.#write(tx, 'statement');
    });
  }

  /** Resolves to false if the provider is busy, and the message is postponed. */
  async call(provider: Provider, key: string, id = this.#message.body.id): Promise<boolean> {
    const options = { method: 'POST', headers: { 'idempotency-key': key, caller: 'node' } };
    const sent = request(`${this.#connections.providers}/${provider}`, options).end(JSON.stringify({ id }));
    const [response] = await once(sent, 'response');
    response.resume();
    if (response.statusCode === 422) throw new NonRetryableError(`${provider} has failed`);
    if (response.statusCode === 429) await this.#message.postpone(BUSY_MS);
    return response.statusCode !== 429;
  }

  async #callInStep(provider: Provider): Promise<void> {
    await this.#message.step.run(provider, ({ idempotencyKey }) => this.call(provider, idempotencyKey));
  }

  async #write(tx: pg.PoolClient, effect: Effect): Promise<void> {
    const { bug } = this.#connections;
    const subject = this.#message.body.id;
    await tx.query('insert into effects (effect, subject) values ($1, $2)', [effect, subject]);
    if (bug?.effect === effect && bug.subject === subject) {
      await tx.query('commit');
      throw new Error('the faulty release has failed after its commit');
    }
  }

  #followUp(): void {
    for (const name of ['receipts', 'invoices']) {
      this.#message.sendOnAck(this.#connections.client.queue(name), this.#message.body);
    }
  }
}
