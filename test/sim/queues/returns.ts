/**
 * A queue and its dead-letter queue beside the other queues of a run. Workers fail most messages, and operators redrive
 * them from the dead-letter queue while a worker handles some there. Each message must be acknowledged once in each group.
 */
import { FIRST_SMALL_SEED } from '../../store/named/small_limits.js';
import { type Client, type Clients, unlessPassing } from './clients.js';
import type { History } from './history.js';

const [SOURCE, TARGET] = ['refunds', 'declined'];
/** In some runs, the dead-letter queue has one of its own. No worker acknowledges a message there. */
const LAST = 'abandoned';
const GROUPS = ['a', 'b'];
const STEP_MEAN_MS = 150;
const RETRY_MS = 50;

/** Runs the programs of the two queues, and judges what they have seen. */
export class ReturningQueue {
  /** What the drain is waiting for, or null once it has finished. */
  unfinished: string | null = 'the drain of the returns has not begun';
  readonly #history: History;
  readonly #settings: { readonly partitions: number; readonly history_ms: number }[];
  readonly #has_chain: boolean;
  readonly #sent = new Set<string>();
  /** By the original id and group: the receipts of the acks that have begun, and whether each is confirmed. */
  readonly #acks = new Map<string, Map<string, boolean>>();

  constructor(history: History) {
    const random = history.world.random('returns');
    this.#history = history;
    this.#has_chain = history.world.seed >= FIRST_SMALL_SEED && history.world.seed % 2 === 0;
    this.#settings = [SOURCE, TARGET].map(() => ({
      partitions: random.integer(1, 2),
      history_ms: random.pick([0, 60_000]),
    }));
  }

  start(clients: Clients): void {
    const repeat = (role: string, step: (client: Client) => Promise<unknown>): void =>
      clients.keepRunning(role, async (client) => {
        while (client.alive) {
          await client.sleep(client.random.wait(STEP_MEAN_MS));
          await unlessPassing(step(client), 'queue_in_use');
        }
      });
    clients.run('returns setup', async (client) => {
      await this.#create(client);
      repeat('refunder', (each) => this.#sendAndWork(each));
      repeat('operator', (each) => this.#redrive(each));
      repeat('operator', (each) =>
        each.random.chance(0.5) ? this.#redrive(each) : this.#work(each, TARGET, 'a', 0.5),
      );
    });
  }

  /** Redrives and acknowledges until both queues are empty. */
  async drain(client: Client): Promise<void> {
    await this.#create(client);
    this.unfinished = 'the returned messages are not acknowledged';
    // A message is in neither queue's counts while it is being returned, but a redrive waits for its arrival.
    const isDrained = async (): Promise<boolean> => {
      const before = await this.#openCount(client);
      const count = await this.#redrive(client, true);
      for (const group of GROUPS) await this.#work(client, SOURCE, group, 1);
      return before + count + (await this.#openCount(client)) === 0;
    };
    while ((await unlessPassing(isDrained(), 'queue_in_use')) !== true) await client.sleep(RETRY_MS);
    this.unfinished = null;
  }

  finish(): void {
    for (const [name, acks] of this.#acks) {
      if ([...acks.values()].filter(Boolean).length > 1)
        this.#history.violate('returned twice', `${name}: ${[...acks.keys()]}`);
    }
    if (this.unfinished !== null) return;
    for (const name of [...this.#sent].flatMap((id) => GROUPS.map((group) => `${id} ${group}`))) {
      if (!this.#acks.get(name)?.size) this.#history.violate('lost on the way back', name);
    }
  }

  async #create(client: Client): Promise<void> {
    const [source, target] = this.#settings;
    const queues = {
      ...(this.#has_chain && { [LAST]: { groups: ['a'], ...source } }),
      [TARGET]: {
        groups: ['a'],
        max_attempts: 0,
        ...target,
        ...(this.#has_chain && { max_attempts: 1, dead_letter_queue: LAST }),
      },
      [SOURCE]: { groups: GROUPS, max_attempts: 1, dead_letter_queue: TARGET, ...source },
    };
    for (const [name, settings] of Object.entries(queues)) {
      const create = () =>
        client.queues.catalog.createQueue(name, { lease_ms: 300, backoff_min_ms: 50, ...settings }, client.options());
      while ((await unlessPassing(create(), 'queue_in_use')) === undefined) await client.sleep(RETRY_MS);
    }
  }

  async #sendAndWork(client: Client): Promise<void> {
    const [result] = await client.queues.send(SOURCE, [{ body: Buffer.from('refund') }], client.options());
    if (result !== undefined && result.error === undefined) this.#sent.add(result.id);
    for (const group of GROUPS) await this.#work(client, SOURCE, group, 0.3);
  }

  async #work(client: Client, queue: string, group: string, ack_chance: number): Promise<void> {
    const { queues } = client;
    const messages = await queues.receive(queue, { group, max: ack_chance === 1 ? 100 : 3, ...client.options() });
    const receipts = messages.map(({ receipt }) => receipt);
    if (messages.length === 0) return;
    if (!client.random.chance(ack_chance))
      return void (await queues.leases.nack(queue, receipts, { reason: 'declined', ...client.options() }));
    const acks = messages.map(({ id, origin, receipt }) => {
      const name = origin === undefined ? `${id} ${group}` : `${origin.id} ${origin.group}`;
      this.#acks.set(name, (this.#acks.get(name) ?? new Map()).set(receipt, false));
      return this.#acks.get(name);
    });
    for (const [at, error] of (await queues.leases.ack(queue, receipts, client.options())).entries()) {
      if (error === null) acks[at]?.set(receipts[at] ?? '', true);
      else if (error.reason === 'lease_lost') acks[at]?.delete(receipts[at] ?? '');
    }
  }

  async #redrive(client: Client, is_complete = false): Promise<number> {
    const { catalog, status } = client.queues;
    const { random } = client;
    let from_last = 0;
    if (this.#has_chain && (is_complete || random.chance(0.5))) {
      from_last = await status.returnDeadLetters(
        await catalog.getQueue(TARGET, client.options()),
        ['a'],
        {},
        client.options(),
      );
      if (from_last > 0) client.world.sometimes('a dead letter comes back from a second dead_letter_queue');
    }
    const groups = is_complete ? GROUPS : random.pick([GROUPS, ['a'], ['b']]);
    const filter = is_complete ? {} : random.pick([{}, { reason: 'declined' }]);
    const count = await status.returnDeadLetters(
      await catalog.getQueue(SOURCE, client.options()),
      groups,
      filter,
      client.options(),
    );
    if (count > 0) client.world.sometimes('a dead letter comes back from its dead_letter_queue');
    return count + from_last;
  }

  async #openCount(client: Client): Promise<number> {
    let count = 0;
    for (const queue of this.#has_chain ? [SOURCE, TARGET, LAST] : [SOURCE, TARGET]) {
      const { groups } = await client.queues.admin.stats(queue, client.options());
      for (const { ready, in_flight, delayed, dead } of groups) count += ready + in_flight + delayed + dead;
    }
    return count;
  }
}
