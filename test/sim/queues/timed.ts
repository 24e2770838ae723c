/**
 * A queue whose retention, delays and `dedup_window_ms` all last far longer than a run. Unless a master believes a
 * wrong clock, none of them ends.
 */
import type { OutgoingMessage } from '../../../src/ts/store_client/queues/sending/sender.js';
import { type Client, type Clients, unlessPassing } from './clients.js';
import type { History } from './history.js';

const QUEUE = 'renewals';
const HOUR_MS = 3_600_000;
const STEP_MEAN_MS = 400;
const RETRY_MS = 50;

/** Runs the programs of the queue, and judges what they have seen. */
export class TimedQueue {
  /** What the drain is waiting for, or null once it has finished. */
  unfinished: string | null = 'the drain of the timed queue has not begun';
  readonly #history: History;
  /** The ids of the acknowledged messages without a delay, by `dedup_id`. */
  readonly #kept = new Map<string, string>();
  #serial = 0;

  constructor(history: History) {
    this.#history = history;
  }

  start(clients: Clients): void {
    clients.run('timed setup', async (client) => {
      await create(client);
      clients.keepRunning('renewer', async (each) => {
        while (each.alive) {
          await each.sleep(each.random.wait(STEP_MEAN_MS));
          await unlessPassing(this.#send(each));
        }
      });
    });
  }

  /** Repeats a send, and then receives all that is ready. */
  async drain(client: Client): Promise<void> {
    const { queues, history } = client;
    await create(client);
    this.unfinished = `queue ${QUEUE} does not drain`;
    const [oldest] = this.#kept.keys();
    while (oldest !== undefined && !(await unlessPassing(this.#sendKept(client, oldest)))) await client.sleep(RETRY_MS);
    const missing = new Set(this.#kept.values());
    const isDrained = async (): Promise<boolean> => {
      const messages = await queues.receive(QUEUE, { max: 100, lease_ms: 300, ...client.options() });
      for (const { id, body } of messages) {
        missing.delete(id);
        if (Buffer.from(body).toString() === 'delayed') history.violate('delivered early', `${QUEUE} has ${id}`);
      }
      const receipts = messages.map(({ receipt }) => receipt);
      if (receipts.length > 0) await queues.leases.ack(QUEUE, receipts, client.options());
      const { groups } = await queues.admin.stats(QUEUE, client.options());
      return groups.every(({ ready, in_flight }) => ready + in_flight === 0);
    };
    while ((await unlessPassing(isDrained())) !== true) await client.sleep(RETRY_MS);
    if (missing.size > 0) history.violate('expired early', `${QUEUE} has lost ${[...missing]}`);
    // After a jump of the time, the other drains may never finish, so the run ends here.
    const broken = [...history.violations].filter(([rule]) => rule.endsWith(' early'));
    if (broken.length > 0) history.world.violation(broken.map((each) => each.join(': ')).join('; '));
    this.unfinished = null;
  }

  async #send(client: Client): Promise<void> {
    const { random } = client;
    this.#serial += 1;
    await this.#sendKept(client, `d${random.chance(0.5) ? this.#serial : random.integer(1, this.#serial)}`);
    const timing = random.pick([{ delay_ms: HOUR_MS }, { deliver_at_ms: client.environment.wall_ms() + HOUR_MS }]);
    await sendOne(client, { body: Buffer.from('delayed'), ...timing });
  }

  /** Resolves to whether the send was acknowledged. */
  async #sendKept(client: Client, dedup_id: string): Promise<boolean> {
    const id = await sendOne(client, { body: Buffer.from('kept'), dedup_id });
    if (id === undefined) return false;
    const first_id = this.#kept.get(dedup_id) ?? id;
    if (first_id !== id) this.#history.violate('dedup_id forgotten early', `${dedup_id} is ${first_id} and ${id}`);
    this.#kept.set(dedup_id, first_id);
    return true;
  }
}

async function create(client: Client): Promise<void> {
  const settings = { retention_ms: HOUR_MS, dedup_window_ms: HOUR_MS, max_attempts: 0, backoff_min_ms: 0 };
  const attempt = () => client.queues.catalog.createQueue(QUEUE, settings, client.options());
  while ((await unlessPassing(attempt(), 'queue_in_use')) === undefined) await client.sleep(RETRY_MS);
}

async function sendOne(client: Client, message: OutgoingMessage): Promise<string | undefined> {
  const [result] = await client.queues.send(QUEUE, [message], client.options());
  return result?.error === undefined ? result?.id : undefined;
}
