/** Produces logs with large sends, leases and acks, which the pair simulator lacks. */
import type { QueueSettings } from '../../../src/ts/protocol/messages.js';
import type * as Fixture from '../../store/named/replicated/leases/fixture.js';
import { Random } from '../../support/random.js';
import { valueOfCommands } from './recorded_logs.js';

const RANDOM_COMMANDS = 120;
const DRAIN_ROUNDS_MAX = 20;

/** A queue and its traffic. */
interface Workload {
  readonly settings?: Partial<QueueSettings>;
  readonly group_ids?: readonly number[];
  readonly per_key?: number;
  /** The first sends. A chunk of references holds 2,048 messages, and an instance has 1,000 steps. */
  readonly backlog?: readonly number[];
  /** Whether workers also nack, release and extend leases, and let them expire. */
  readonly fails?: boolean;
  readonly fields?: (number: number) => Partial<Fixture.Message>;
}

const mixedFields = (number: number): Partial<Fixture.Message> => ({
  ...(number % 50 > 40 && { key: `k${number % 3}` }),
  ...(number % 97 === 0 && { delay_ms: 60 }),
  ...(number % 61 === 0 && { dedup_id: `d${number % 4}` }),
});

const WORKLOADS: Readonly<Record<string, Workload>> = {
  'no keys': { backlog: [1_000, 1_000, 300] },
  'no keys, no history': { settings: { history_ms: 0 }, backlog: [1_000, 1_000, 300] },
  'no keys, failures': { fails: true },
  'no keys, results': { settings: { keep_results: true }, fails: true },
  'no keys, two groups': { group_ids: [1, 2], fails: true },
  'no keys, limits': { settings: { concurrency: 150, retention_ms: 1_500 } },
  'many keys': { fields: (number) => ({ key: `k${number % 300}` }), backlog: [1_000, 1_000, 300] },
  'few keys, failures': { fields: (number) => ({ key: `k${number % 7}` }), per_key: 20, fails: true },
  'some keys, delays and dedup ids': { fields: mixedFields, fails: true },
  'tenants and priorities': {
    fields: (number) => ({ tenant: `t${(number >> 5) % 3}`, priority: number % 100 < 20 ? 7 : 4 }),
  },
};

/** Ways to choose the leases of an ack from those that a worker holds. */
const ACK_ORDERS: readonly ((held: Fixture.Leased[], random: Random) => Fixture.Leased[])[] = [
  (held) => held,
  (held, random) => held.slice(0, random.integer(1, held.length)),
  (held, random) => held.slice(random.integer(0, held.length - 1)),
  (held) => held.slice(held.length / 3, held.length / 2 + 1),
  (held) => held.slice(0, 80).reverse(),
  (held) => held.slice(0, 80).filter((_, index) => index % 2 === 0),
  // This one also names leases twice.
  (held, random) => held.slice(0, 30).map(() => random.pick(held)),
];

/** Runs one workload on a release's state machine. */
class Traffic {
  /** The commands of each instance. */
  readonly instances: (readonly Uint8Array[])[][] = [[]];
  readonly #workload: Workload;
  readonly #random: Random;
  readonly #queue: Fixture.TestQueue;
  readonly #group_ids: readonly number[];
  #held: Fixture.Leased[] = [];
  #sent = 0;
  #sequence = 1;

  constructor({ Replica, TestQueue }: typeof Fixture, workload: Workload, seed: number) {
    this.#workload = workload;
    this.#random = new Random(seed);
    this.#group_ids = workload.group_ids ?? [1];
    const replica = new Replica();
    // The fixture would give each command its own instance, and so its own budget of steps.
    replica.apply = (parts) => {
      this.instances.at(-1)?.push(parts);
      return replica.machine.apply(0, this.instances.length, [{ bytes: Buffer.concat(parts), offset: 0 }])[0];
    };
    const settings = { history_ms: 800, max_attempts: 3, backoff_min_ms: 50, ...workload.settings };
    const groups = this.#group_ids.map((group_id) => ({ group_id }));
    this.#queue = new TestQueue(settings, groups, replica);
  }

  run(): void {
    const random = this.#random;
    for (const count of this.#workload.backlog ?? [300]) this.#send(count);
    this.#nextInstance();
    this.#lease(1, 1_000);
    this.#lease(1, 200);
    for (let count = 0; count < RANDOM_COMMANDS; count += 1) {
      if (count === 0 || random.chance(0.6)) this.#nextInstance();
      const [group_id, choice] = [random.pick(this.#group_ids), random.next()];
      if (choice < 0.2) this.#send(random.pick([1, 2, 32, 100]));
      else if (choice < 0.45) this.#lease(group_id, random.pick([1, 7, 32, 100, 1_000]));
      else if (choice < 0.9 && this.#heldBy(group_id).length > 0) this.#settle(group_id);
      else this.#queue.tick();
    }
    for (const group_id of this.#group_ids) this.#drain(group_id);
    this.#nextInstance();
    this.#queue.tick(5_000);
  }

  /** The pauses lie on both sides of the precision with which a group remembers when its messages ended. */
  #nextInstance(): void {
    this.instances.push([]);
    this.#queue.advance(this.#random.pick([0, 0, 1, 5, 24, 26, 200]));
  }

  #heldBy(group_id: number): Fixture.Leased[] {
    return this.#held.filter((leased) => leased.group_id === group_id);
  }

  #send(count: number): void {
    const messages = Array.from({ length: count }, () => {
      this.#sent += 1;
      return { body: 'x'.repeat(1 + (this.#sent % 3)), ...this.#workload.fields?.(this.#sent) };
    });
    // Sequence numbers compress badly, so only some sends have them.
    if (count > 300 || this.#random.chance(0.5)) {
      this.#queue.send(messages);
      return;
    }
    const numbered = messages.map((message, index) => ({ sequence: this.#sequence + index, ...message }));
    const producer = { producer_id: 7n, settled_below: this.#sequence };
    this.#sequence += count;
    if (this.#random.chance(0.3)) this.#queue.send(numbered.slice(0, count / 2 + 1), producer);
    this.#queue.send(numbered, producer);
  }

  #lease(group_id: number, max: number): void {
    const { per_key = 1, fails } = this.#workload;
    const lease_ms = fails ? this.#random.pick([100, 30_000, 30_000]) : 30_000;
    // Two leases of one instance can share their id, as a repeated request does.
    const request = this.#random.chance(0.7) && { request_id: `${this.instances.length}/${max > 200}` };
    this.#held.push(...this.#queue.receive({ group_id, max, per_key, lease_ms, ...request }));
  }

  #settle(group_id: number): void {
    const random = this.#random;
    const held = this.#heldBy(group_id);
    const chosen = random.pick(ACK_ORDERS)(held, random);
    const action = this.#workload.fails ? random.pick(['ack', 'ack', 'nack', 'release', 'extend'] as const) : 'ack';
    this.#queue[action](chosen);
    if (action === 'extend') return;
    // A worker that keeps a settled lease repeats its ack, in the middle of new ones.
    const forgotten = new Set(random.chance(0.2) ? chosen.slice(0, -3) : chosen);
    this.#held = this.#held.filter((leased) => !forgotten.has(leased));
  }

  #drain(group_id: number): void {
    let leased = this.#heldBy(group_id);
    for (let round = 0; round < DRAIN_ROUNDS_MAX; round += 1) {
      this.#nextInstance();
      if (leased.length > 0) this.#queue.ack(leased);
      leased = this.#queue.receive({ group_id, per_key: this.#workload.per_key ?? 1 });
      if (leased.length === 0) return;
    }
  }
}

/** The name and the hexadecimal values of each workload's log. `fixture` is the module of the release. */
export function batchLogs(fixture: typeof Fixture): { name: string; values: string[] }[] {
  return Object.entries(WORKLOADS).map(([name, workload], index) => {
    const traffic = new Traffic(fixture, workload, index + 1);
    traffic.run();
    return { name, values: traffic.instances.map(valueOfCommands) };
  });
}
