/**
 * A queue with schedules beside the other queues of a run. Processes declare its schedules again and again, and a slow
 * worker records their messages. In the end, each due run must have given one message or one counted miss.
 */
import type { ScheduleDefinition, ScheduleEntry } from '../../../src/ts/protocol/messages.js';
import { hasReason } from '../../../src/ts/protocol/queues/errors.js';
import { schedulesOf } from '../../../src/ts/store/features/schedules/state/state.js';
import { definitionOf, headerOf, scheduledFor } from '../../store/named/schedules/fixture.js';
import type { Replica } from '../replica/replica.js';
import { type Client, type Clients, isMemoryRefusal } from './clients.js';
import type { History } from './history.js';

const QUEUE = 'scheduled';
const INTERVAL_MS = 1_000;
const RETRY_MS = 50;
const REGULAR = ['s0', 's1', 's2', 's3', 's4', 's5'];
/** This schedule is paused and resumed, so its runs cannot be counted. */
const PAUSED = 'paused';
/** This schedule runs only on request. */
const MANUAL = 'manual';

type Fields = NonNullable<Parameters<typeof definitionOf>[1]>;

/** Runs the programs of the queue with schedules, and judges what they have seen. */
export class ScheduledQueue {
  /** What the drain is waiting for, or null once it has finished. */
  unfinished: string | null = 'the drain of the schedules has not begun';
  readonly #history: History;
  readonly #fields = new Map<string, Fields>();
  /** The first run of each schedule. It is read inside the replicas, because the reply to the creation may be lost. */
  readonly #first_ms = new Map<string, number>();
  /** By schedule: the scheduled time of each received message, by its id. */
  readonly #messages = new Map<string, Map<string, number>>();
  readonly #final = new Map<string, ScheduleEntry>();
  readonly #manual_runs = { begun: 0, confirmed: 0 };
  readonly #settings: { readonly partitions: number; readonly max_bytes: number };

  constructor(history: History) {
    const random = history.world.random('schedules');
    this.#history = history;
    const partitions = random.integer(1, 3);
    this.#settings = { partitions, max_bytes: random.pick([0, 0, 600 * partitions]) };
    for (const name of [...REGULAR, PAUSED, MANUAL]) {
      const times = random.chance(0.5) ? { cron: '* * * * * *' } : { every_ms: INTERVAL_MS };
      this.#messages.set(name, new Map());
      this.#fields.set(name, {
        ...(name === MANUAL ? { cron: '0 0 1 1 *' } : times),
        missed: random.pick(['latest', 'all', 'all', 'none']),
        overlap: name === MANUAL ? 'queue' : random.pick(['queue', 'queue', 'skip']),
        message: random.pick([{}, { key: `key of ${name}` }, { tenant: 'acme' }]),
      });
    }
  }

  start(clients: Clients): void {
    clients.run('schedule setup', async (client) => {
      await this.#create(client);
      clients.keepRunning('declarer', (each) => this.#administer(each));
      clients.keepRunning('schedule worker', (each) => this.#work(each));
    });
  }

  /** Notes the schedules that an instance has created. */
  applied({ store }: Replica, paxos_group: number): void {
    if (this.#first_ms.size === this.#fields.size) return;
    for (const partition of store.features(paxos_group).partitions.values()) {
      for (const { name, next_ms } of schedulesOf(partition)?.after('') ?? []) {
        if (!this.#first_ms.has(name)) this.#first_ms.set(name, next_ms);
      }
    }
  }

  /** Waits until every regular schedule has advanced once more, then pauses all and empties the queue. */
  async drain(client: Client): Promise<void> {
    const { schedules, admin } = client.queues;
    await this.#create(client);
    const read = (name: string): Promise<ScheduleEntry> => persist(client, () => schedules.get(QUEUE, name));
    const before = await Promise.all(REGULAR.map(read));
    for (const { name, next_ms } of before) {
      this.unfinished = `schedule ${name} has stopped running`;
      while ((await read(name)).next_ms === next_ms) {
        // A run stays due while its queue is full.
        await this.#receive(client, 0);
        await client.sleep(RETRY_MS);
      }
    }
    this.unfinished = `queue ${QUEUE} does not drain`;
    for (const name of this.#fields.keys()) {
      this.#final.set(name, await persist(client, () => schedules.setPaused(QUEUE, name, true)));
    }
    // A message may move between two partitions while their counts are read, so the queue must be empty twice.
    for (let empty = 0; empty < 2; await client.sleep(RETRY_MS)) {
      await this.#receive(client, 0);
      const { groups, waiting_sends } = await persist(client, () => admin.stats(QUEUE));
      empty = groups.some(({ ready, in_flight }) => ready + in_flight > 0) || waiting_sends > 0 ? 0 : empty + 1;
    }
    this.unfinished = null;
  }

  /** Records the broken rules in the history. */
  finish(): void {
    const history = this.#history;
    for (const [name, messages] of this.#messages) {
      const times = [...messages.values()];
      const twice = name === MANUAL ? undefined : times.find((at_ms, index) => times.indexOf(at_ms) < index);
      if (twice !== undefined) history.violate('run sent twice', `schedule ${name} has two messages for ${twice}`);
      const [first_ms, last] = [this.#first_ms.get(name) ?? 0, this.#final.get(name)];
      if (this.unfinished !== null || last === undefined || name === MANUAL) continue;
      const stray = times.find(
        (at_ms) => at_ms < first_ms || at_ms >= last.next_ms || (at_ms - first_ms) % INTERVAL_MS,
      );
      if (stray !== undefined) history.violate('run at a wrong time', `schedule ${name} has a message for ${stray}`);
      const due = (last.next_ms - first_ms) / INTERVAL_MS;
      if (name !== PAUSED && times.length + last.missed_runs !== due) {
        const detail = `schedule ${name} has ${times.length} messages and ${last.missed_runs} misses for ${due} runs`;
        history.violate('runs not accounted for', detail);
      }
      if (last.missed_runs > 0) history.world.sometimes(`a schedule misses a run: ${last.definition?.missed}`);
      if (last.last_forwarded > 0) history.world.sometimes('a run goes to another partition');
    }
    const { begun, confirmed } = this.#manual_runs;
    const count = this.#messages.get(MANUAL)?.size ?? 0;
    if (count > begun) history.violate('run sent twice', `${begun} requests to run a schedule sent ${count} messages`);
    if (count < confirmed && this.unfinished === null) {
      history.violate('runs not accounted for', `${confirmed} confirmed runs sent ${count} messages`);
    }
  }

  async #create(client: Client): Promise<void> {
    const { catalog } = client.queues;
    await persist(client, () => catalog.createQueue(QUEUE, { lease_ms: 500, max_attempts: 0, ...this.#settings }));
    await Promise.all([...this.#fields.keys()].map((name) => persist(client, () => this.#declareFirst(client, name))));
  }

  /**
   * Declares a schedule, or resolves to null if the caller must try again. A clock that steps back can make a repeated
   * change look older than its new queue (docs/internals/named-queues.md#repeated-changes).
   */
  #declareFirst(client: Client, name: string): Promise<unknown> {
    const clocks_step = Number.isFinite(client.world.plan.faults.clock_set_mean_ms);
    return client.queues.schedules
      .put(QUEUE, name, this.#definition(client, name))
      .catch((error: unknown) => (clocks_step && hasReason(error, 'queue_in_use') ? null : Promise.reject(error)));
  }

  /** Only the body varies, which gives the schedule a new version and must not move its runs. */
  #definition(client: Client, name: string): ScheduleDefinition {
    const fields = this.#fields.get(name);
    const body = Buffer.from(client.random.pick(['one', 'other']));
    return definitionOf(name, { ...fields, message: { body, ...fields?.message } });
  }

  async #administer(client: Client): Promise<void> {
    const { random } = client;
    const { schedules } = client.queues;
    while (client.alive) {
      await client.sleep(random.wait(250));
      const name = random.pick([...this.#fields.keys()]);
      if (name === MANUAL) {
        this.#manual_runs.begun += 1;
        if (await attempt(schedules.run(QUEUE, name, client.options()))) this.#manual_runs.confirmed += 1;
      } else if (name === PAUSED) await attempt(schedules.setPaused(QUEUE, name, random.chance(0.5), client.options()));
      else await attempt(schedules.put(QUEUE, name, this.#definition(client, name), client.options()));
    }
  }

  async #work(client: Client): Promise<void> {
    while (client.alive) {
      await this.#receive(client, 500);
      await client.sleep(client.random.wait(400));
    }
  }

  async #receive(client: Client, wait_ms: number): Promise<void> {
    const { queues } = client;
    const messages =
      (await attempt(queues.receive(QUEUE, { max: 50, per_key: 50, wait_ms, ...client.options() }))) ?? [];
    const names = messages.map((message) => headerOf(message, 'schedule'));
    for (const [index, message] of messages.entries()) {
      const name = names[index] ?? '';
      this.#messages.get(name)?.set(message.id, scheduledFor(message));
      if (this.#fields.get(name)?.overlap === 'skip' && names.indexOf(name) < index) {
        this.#history.violate('runs overlap', `schedule ${name} has two unsettled messages`);
      }
    }
    const receipts = messages.map(({ receipt }) => receipt);
    if (receipts.length > 0) await attempt(queues.leases.ack(QUEUE, receipts, client.options()));
  }
}

/** Resolves to the result of an operation, or to null if it fails for a reason that the faults explain. */
function attempt<Result>(operation: Promise<Result>): Promise<Result | null> {
  return operation.catch((error: unknown) => {
    if (hasReason(error, 'unavailable', 'overloaded', 'store_full', 'queue_full', 'upgrade_required')) return null;
    if (isMemoryRefusal(error)) return null;
    throw error;
  });
}

async function persist<Result>(client: Client, run: () => Promise<Result>): Promise<Result> {
  for (; ; await client.sleep(RETRY_MS)) {
    const result = await attempt(run());
    if (result !== null) return result;
  }
}
