/** The client load of the simulator. */
import { PhxError } from '../../../src/ts/errors.js';
import { encodeAdd, encodeCursors } from '../../../src/ts/store/host/state/command.js';
import type { AddResult } from '../../../src/ts/store/numbered/add/apply_add.js';
import type { Nemesis } from './nemesis.js';
import type { Replica } from './replica.js';
import type { Application, Counts } from './scenario.js';
import type { World } from './world.js';

const QUEUES_PER_GROUP = 3;
/** Ids of the consumer groups that acknowledge items. */
export const CONSUMER_GROUPS: readonly number[] = [1, 2];
const BURST = 30;
const BURST_CHANCE = 0.03;
/** Share of the requests that go to the master. The rest go to a random replica. */
const KNOW_MASTER = 0.8;
const CURSORS_MEAN_MS = 300;

/** Adds items, acknowledges them and reads values at random times, and passes the results to the checkers. */
export class Workload implements Application {
  readonly #world: World;
  readonly #nemesis: Nemesis;
  #proposals = 0;
  /** By Paxos group: the number of proposals that had been acknowledged when the faults ended. */
  #healed: readonly number[] = [];

  constructor(world: World, nemesis: Nemesis) {
    this.#world = world;
    this.#nemesis = nemesis;
  }

  start(): void {
    const { load } = this.#world.plan;
    const propose_mean_ms = (): number => {
      return this.#world.healing ? load.healed_propose_mean_ms : load.propose_mean_ms;
    };
    this.#repeat(propose_mean_ms, () => {
      const burst = this.#world.random('workload').chance(BURST_CHANCE) ? BURST : 1;
      const group = this.#anyGroup();
      const replica = this.#replicaFor(group);
      if (replica === null) return;
      for (let count = 0; count < burst; count += 1) this.#add(replica, group);
    });
    this.#repeat(
      () => CURSORS_MEAN_MS,
      () => this.#raiseCursors(),
    );
    this.#repeat(
      () => load.read_mean_ms,
      () => this.#readValue(),
    );
  }

  heal(): void {
    this.#healed = this.#world.checkers.map(({ acknowledged }) => acknowledged);
  }

  unfinished(): string | null {
    const stuck = this.#world.checkers.some(({ acknowledged }, group) => acknowledged <= (this.#healed[group] ?? 0));
    return stuck ? 'a group has acknowledged no proposal since healing' : null;
  }

  counts(): Counts {
    const sum = (key: keyof Counts): number => this.#world.checkers.reduce((total, checker) => total + checker[key], 0);
    return { proposed: sum('proposed'), acknowledged: sum('acknowledged'), reads: sum('reads') };
  }

  #repeat(mean_ms: () => number, act: () => void): void {
    this.#world.timeline.after(this.#world.random('workload times').wait(mean_ms()), () => {
      act();
      this.#repeat(mean_ms, act);
    });
  }

  #anyGroup(): number {
    return this.#world.random('workload').integer(0, this.#world.plan.groups - 1);
  }

  #replicaFor(group: number): Replica | null {
    const { machines } = this.#world;
    const random = this.#world.random('workload');
    const master = random.chance(KNOW_MASTER) ? machines.find(({ process }) => process?.isMaster(group)) : undefined;
    return (master ?? random.pick(machines)).process;
  }

  #add(replica: Replica, group: number): void {
    const world = this.#world;
    this.#proposals += 1;
    const id = this.#proposals;
    const queue_id = group + world.plan.groups * world.random('workload').integer(0, QUEUES_PER_GROUP - 1);
    const body = addRequest(queue_id, this.#items());
    world.checker(group).proposing(id);
    world.cursorCheck(group).proposing(id);
    replica.deliver(() => {
      replica.node?.propose(group, encodeAdd(id, body)).then(
        ({ instance, result }) => {
          // A client never receives the reply of a dead process.
          if (replica.alive) this.#acknowledge(group, id, instance, result);
        },
        (error: unknown) => this.#refused(error),
      );
    });
  }

  #items(): Uint8Array[] {
    const { plan } = this.#world;
    const random = this.#world.random('workload');
    return Array.from({ length: random.pick([1, 1, 3]) }, () => {
      // Avoid 0x00 and 0xff. The log does not correct a large entry with a sector full of either, because that sector
      // may have been erased.
      return Buffer.alloc(random.integer(1, plan.load.item_bytes_max / 3), random.integer(1, 254));
    });
  }

  #acknowledge(group: number, id: number, instance: number, result: unknown): void {
    const world = this.#world;
    world.guard(() => {
      world.checker(group).acknowledge(id, instance);
      if (isAddResult(result)) world.cursorCheck(group).acknowledge(id, result);
      else world.violation(`an ADD was answered with ${String(result)}`);
    });
    this.#nemesis.acknowledged();
  }

  #refused(error: unknown): void {
    if (error instanceof PhxError) this.#world.sometimes(`proposal rejected: ${error.code}`);
    else this.#world.report(error);
  }

  /** Simulates a consumer that acknowledges items, up to at most the highest cursor that a producer has received. */
  #raiseCursors(): void {
    const world = this.#world;
    const group = this.#anyGroup();
    const replica = this.#replicaFor(group);
    const { highest } = world.cursorCheck(group);
    const keeps_up = world.random('workload').chance(world.plan.load.keeps_up);
    const prev = keeps_up ? highest : world.random('workload').integer(0, highest);
    if (replica === null || prev === 0) return;
    const queues = Array.from({ length: QUEUES_PER_GROUP }, (_, index) => group + world.plan.groups * index);
    const queue = world.random('workload').pick(queues);
    const consumer_group = world.random('workload').pick(CONSUMER_GROUPS);
    const updates = keeps_up
      ? queues.flatMap((queue_id) => CONSUMER_GROUPS.map((each) => ({ queue_id, consumer_group: each, prev })))
      : [{ queue_id: queue, consumer_group, prev }];
    replica.deliver(() => {
      replica.node?.propose(group, encodeCursors(updates)).catch((error: unknown) => this.#refused(error));
    });
  }

  /**
   * Checks that a random applied and retained instance can be read, from memory or from the log, and has the chosen
   * value.
   */
  #readValue(): void {
    const world = this.#world;
    const { process } = world.random('workload').pick(world.machines);
    const node = process?.node ?? null;
    const group = this.#anyGroup();
    if (process === null || node === null) return;
    const { first_retained } = node.status(group);
    if (process.appliedThrough(group) < first_retained) return;
    const instance = world.random('workload').integer(first_retained, process.appliedThrough(group));
    process.deliver(() => {
      void this.#checkValue(process, group, instance);
    });
  }

  async #checkValue(replica: Replica, group: number, instance: number): Promise<void> {
    const world = this.#world;
    try {
      const found = replica.node?.value(group, instance);
      if (found instanceof Promise) world.sometimes('a value is read from the log');
      const value = await found;
      if (value === undefined || !replica.alive) return;
      const chosen = world.checker(group).isChosen(instance, value);
      if (!chosen) world.violation(`replica ${replica.id} read a value at instance ${instance} that was not chosen`);
    } catch (error) {
      if (!replica.alive || (error instanceof PhxError && error.code === 'LOG_CLOSED')) return;
      const truncated = instance < (replica.node?.status(group).first_retained ?? 0);
      if (!replica.isExplainedByDamage(error) && !truncated) world.report(error);
    }
  }
}

function isAddResult(result: unknown): result is AddResult {
  return typeof result === 'object' && result !== null && 'first_cursor' in result;
}

/** Encodes an AddRequest for topic 1 and store 1. */
function addRequest(queue_id: number, items: readonly Uint8Array[]): Uint8Array {
  const parts: Uint8Array[] = [Buffer.from([8, 1, 16, 1, 24, queue_id])];
  for (const item of items) {
    parts.push(Buffer.from([0x92, 0x03, 0x80 | (item.length & 0x7f), item.length >> 7]), item);
  }
  return Buffer.concat(parts);
}
