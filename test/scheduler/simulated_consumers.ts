import type { Topic } from '../../src/ts/config/schema.js';
import { ConsumerRing } from '../../src/ts/protocol/ring.js';
import { Balance, type BalanceSettings } from '../../src/ts/scheduler/balance.js';

export const SETTINGS: BalanceSettings = {
  scheduler_use_init_weight: 0,
  scheduler_max_load: 80,
  scheduler_max_mean_load_percent: 150,
  scheduler_max_init_weight_percent: 200,
  scheduler_weight_sticky: 10,
  scheduler_load_sticky: 5,
  scheduler_get_scale_interval_s: 3,
  scheduler_hash_keep_time_s: 20,
  scheduler_load_balance_interval_s: 2,
  scheduler_load_use_proc_used_ratio: 0,
};

const ASK_MS = 3_000;
const STEP_MS = 500;
const SCALE = 200;

export interface SimulationOptions {
  readonly seed: number;
  readonly consumers: number;
  readonly queues: number;
  /** The machines' relative capacities, from weakest to strongest. The mean is 1. */
  readonly strengths: readonly number[];
  /** Mean load of the cluster in percent. */
  readonly mean_load: number;
  /** The largest error of a reported load, in percentage points. */
  readonly noise?: number;
  readonly settings?: Partial<Topic>;
}

interface SimulatedConsumer {
  readonly addr: { readonly ip: string; readonly port: number; readonly paxos_port: number };
  readonly strength: number;
  /** The machine's load from other programs, in percent. */
  background: number;
  running: boolean;
  /** The last weights that this consumer received, as JSON. Also used as a cache key. */
  view: string;
  load: number;
}

/** Returns a seeded generator of numbers in [0, 1). */
function randomOf(seed: number): () => number {
  let state = seed >>> 0;
  return () => {
    state = (state + 0x6d2b79f5) >>> 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
  };
}

/**
 * A seeded simulation of consumers and a scheduler, without processes or real time. Each consumer runs on a machine
 * with its own capacity and background load, and picks its queues with the production `ConsumerRing`, a consistent
 * hash. Queues carry unequal traffic.
 */
export class SimulatedConsumers {
  readonly balance: Balance;
  readonly consumers: SimulatedConsumer[];
  /** The rounds that changed weights: the time in seconds, and the number of consumers affected. */
  readonly changes: { readonly at_s: number; readonly reweighed: number }[] = [];
  readonly deaths: { readonly at_ms: number; readonly port: number }[] = [];
  now_ms = 0;
  readonly #traffic: readonly number[];
  readonly #random: () => number;
  readonly #noise: number;
  /** Caches each queue's owner, by set of weights. */
  readonly #owners = new Map<string, readonly number[]>();
  readonly #work = new Map<string, readonly number[]>();

  constructor(options: SimulationOptions) {
    const { seed, consumers, queues, strengths, mean_load, noise = 0, settings = {} } = options;
    this.#random = randomOf(seed);
    this.#noise = noise;
    const traffic = Array.from({ length: queues }, () => 0.5 + this.#random());
    const total = traffic.reduce((sum, part) => sum + part, 0);
    this.#traffic = traffic.map((part) => (part / total) * consumers * mean_load);
    this.consumers = Array.from({ length: consumers }, (_, i) => ({
      addr: { ip: `10.0.${i >> 8}.${i & 255}`, port: 8000 + i, paxos_port: 0 },
      strength: strengths[i % strengths.length] ?? 1,
      background: 0,
      running: true,
      view: '',
      load: 0,
    }));
    const listed = this.consumers.map(({ addr }) => ({ addr, scale: SCALE, consumer_group_ids: [] }));
    this.balance = new Balance(listed, { ...SETTINGS, ...settings }, 0);
    this.#load();
  }

  /** Advances the simulation by `seconds`. */
  run(seconds: number): void {
    const end_ms = this.now_ms + seconds * 1_000;
    while (this.now_ms < end_ms) {
      this.now_ms += STEP_MS;
      const round = this.balance.tick(this.now_ms);
      for (const { port } of round?.died ?? []) this.deaths.push({ at_ms: this.now_ms, port });
      if (round !== null && round.reweighed > 0) {
        this.changes.push({ at_s: this.now_ms / 1_000, reweighed: round.reweighed });
      }
      const slots = ASK_MS / STEP_MS;
      const slot = (this.now_ms / STEP_MS) % slots;
      for (const [i, consumer] of this.consumers.entries()) if (i % slots === slot) this.#ask(consumer);
      this.#load();
    }
  }

  /** The loads of the running consumers, in descending order. */
  get loads(): number[] {
    return this.consumers
      .filter(({ running }) => running)
      .map(({ load }) => load)
      .sort((a, b) => b - a);
  }

  /** The number of queues that no running consumer owns. */
  get unserved(): number {
    const served = new Set<number>();
    for (const [i, { running, view }] of this.consumers.entries()) {
      if (!running) continue;
      for (const [queue, owner] of this.#ownersBy(view).entries()) if (owner === i) served.add(queue);
    }
    return this.#traffic.length - served.size;
  }

  #ask(consumer: SimulatedConsumer): void {
    if (!consumer.running) return;
    const cpu = Math.round(consumer.load + (this.#random() * 2 - 1) * this.#noise);
    this.balance.report(consumer.addr, { cpu, proc_used_ratio: 0 }, this.now_ms);
    if (this.balance.ready) consumer.view = JSON.stringify(this.balance.scales().map(({ scale }) => scale));
  }

  /** Recomputes each machine's load, capped at 100 %. */
  #load(): void {
    for (const [i, consumer] of this.consumers.entries()) {
      const work = this.#workBy(consumer.view)[i] ?? 0;
      consumer.load = Math.min(100, consumer.background + work / consumer.strength);
    }
  }

  /** Returns each consumer's traffic under the given weights. */
  #workBy(view: string): readonly number[] {
    const known = this.#work.get(view);
    if (known !== undefined) return known;
    const work = this.consumers.map(() => 0);
    for (const [queue, owner] of this.#ownersBy(view).entries()) {
      work[owner] = (work[owner] ?? 0) + (this.#traffic[queue] ?? 0);
    }
    this.#work.set(view, work);
    return work;
  }

  #ownersBy(view: string): readonly number[] {
    const known = this.#owners.get(view);
    if (known !== undefined) return known;
    const scales: unknown = view === '' ? [] : JSON.parse(view);
    const weighed = this.consumers.map(({ addr }, index) => {
      const scale: unknown = Array.isArray(scales) ? (scales[index] ?? SCALE) : SCALE;
      return { addr, scale: Number(scale), index };
    });
    const ring = new ConsumerRing(weighed);
    const owners = this.#traffic.map((_, queue) => ring.owner(1, 1, queue)?.index ?? -1);
    this.#owners.set(view, owners);
    return owners;
  }
}
