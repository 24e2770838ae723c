/**
 * This folder holds a deterministic simulator of a whole store. Production replicas (Paxos node, portable log engine,
 * state machine) run on simulated clocks, network and disks. A run first injects faults at rates drawn from the seed.
 * Then all faults heal, and the replicas must converge. The seed alone determines the run.
 */
import { entryOf } from '../../../src/ts/paxos/storage/records.js';
import { Violation } from './checker.js';
import { Machine } from './machine.js';
import { Nemesis } from './nemesis.js';
import { Operator } from './operator.js';
import type { Replica } from './replica.js';
import type { Application, Counts, Scenario } from './scenario.js';
import { stateHash } from './state_check.js';
import { Workload } from './workload.js';
import { World } from './world.js';

/** Parameters of one run. */
export interface SimulationOptions extends Scenario {
  readonly seed: number;
  /** Length of the phase with faults. */
  readonly faults_ms: number;
  readonly trace?: (line: string) => void;
}

/** Stats of a run that passed. `reached` counts how often each rare path was taken. */
export interface SimulationResult extends Counts {
  readonly seed: number;
  readonly trace_hash: string;
  readonly events: number;
  readonly simulated_ms: number;
  readonly reached: ReadonlyMap<string, number>;
}

const CONVERGE_MS = 60_000;
const LOG_READ_BYTES = 1024 * 1024;

/** One run of the simulator. */
export class Simulation {
  readonly #world: World;
  readonly #nemesis: Nemesis;
  readonly #application: Application;
  readonly #faults_ms: number;

  constructor({ seed, faults_ms, trace, adjustPlan, createApplication }: SimulationOptions) {
    const world = new World(seed, trace ?? null, adjustPlan);
    this.#world = world;
    this.#faults_ms = faults_ms;
    const ids = Array.from({ length: world.plan.replicas }, (_, index) => index + 1);
    const addresses = ids.map((id) => ({ id, host: `machine-${id}`, paxos_port: 1 }));
    world.machines = ids.map((id) => new Machine(world, id, addresses));
    this.#nemesis = new Nemesis(world);
    this.#application = createApplication?.(world, this.#nemesis) ?? new Workload(world, this.#nemesis);
    world.application = this.#application;
  }

  /** Runs the fault phase and the healing phase. Rejects with a Violation if an invariant is broken. */
  async run(): Promise<SimulationResult> {
    const onRejection = (error: unknown): void => this.#world.report(error);
    process.on('unhandledRejection', onRejection);
    try {
      return await this.#run();
    } finally {
      process.off('unhandledRejection', onRejection);
    }
  }

  async #run(): Promise<SimulationResult> {
    const world = this.#world;
    for (const machine of world.machines) machine.start();
    this.#application.start();
    if (this.#application.isPrepared?.() === false) await this.#prepare();
    this.#nemesis.start();
    new Operator(world).start();
    await this.#advance(this.#faults_ms);
    await this.#converge();
    return {
      seed: world.seed,
      trace_hash: world.traceHash(),
      events: world.timeline.events,
      simulated_ms: world.timeline.now_ms,
      reached: world.reached,
      ...this.#application.counts(),
    };
  }

  /** Runs without faults until the application is prepared. */
  async #prepare(): Promise<void> {
    const world = this.#world;
    const isPrepared = (): boolean => this.#application.isPrepared?.() === true;
    world.healing = true;
    world.network.heal();
    await this.#advance(CONVERGE_MS, isPrepared);
    if (!isPrepared()) throw new Violation(world.timeline.now_ms, `the setup took more than ${CONVERGE_MS} ms`);
    world.trace('faults begin');
    world.healing = false;
    world.network.resumeFaults();
  }

  /** Advances simulated time, and checks the invariants after each event. */
  async #advance(duration_ms: number, done: () => boolean = () => false): Promise<void> {
    const world = this.#world;
    await world.timeline.run(world.timeline.now_ms + duration_ms, () => {
      this.#watch();
      return world.failure !== null || done();
    });
    if (world.failure !== null) throw world.failure;
  }

  #watch(): void {
    const world = this.#world;
    const replicas = this.#replicas();
    for (const machine of world.machines) machine.watch();
    world.guard(() => {
      for (const [group, checker] of world.checkers.entries()) {
        const masters = replicas.filter((replica) => replica.isMaster(group));
        if (masters.length > 1) checker.masters(masters.map(({ id }) => id));
        for (const master of masters) checker.read(master.id, master.appliedThrough(group));
      }
    });
  }

  #replicas(): Replica[] {
    return this.#world.machines.map(({ process: replica }) => replica).filter((replica) => replica !== null);
  }

  /**
   * Heals all faults. Every replica must then become ready and apply the same instances, and the application must
   * finish its work.
   */
  async #converge(): Promise<void> {
    const world = this.#world;
    world.trace('healing');
    world.healing = true;
    world.network.heal();
    for (const machine of world.machines) machine.heal();
    this.#application.heal();
    const converged = (): boolean => {
      if (this.#application.unfinished() !== null) return false;
      const replicas = this.#replicas();
      if (!world.machines.every(({ is_scrubbed }) => is_scrubbed)) return false;
      if (replicas.length < world.machines.length || !replicas.every(({ awake, ready }) => awake && ready))
        return false;
      return world.checkers.every((_, group) => {
        const applied = new Set(replicas.map((replica) => replica.appliedThrough(group)));
        return applied.size === 1 && replicas.some((replica) => replica.isMaster(group));
      });
    };
    await this.#advance(CONVERGE_MS, converged);
    this.#application.finish?.(converged());
    if (!converged()) {
      const states = world.machines.map(({ id, process: replica }) => `${id}: ${describe(replica, world)}`);
      states.push(this.#application.unfinished() ?? 'the clients have finished');
      throw new Violation(world.timeline.now_ms, `no convergence within ${CONVERGE_MS} ms (${states.join('; ')})`);
    }
    await this.#compare();
  }

  /** Checks that all replicas have equal states, and equal logs that contain the chosen values. */
  async #compare(): Promise<void> {
    const world = this.#world;
    const replicas = this.#replicas();
    for (const replica of replicas) replica.trim();
    const through = world.checkers.map((_, group) => replicas[0]?.appliedThrough(group) ?? 0);
    world.checkers.forEach((checker, group) => {
      checker.finish(through[group] ?? 0);
    });
    const hashes = new Set(replicas.map(({ store }) => stateHash(store, world.plan.groups)));
    if (hashes.size > 1) throw new Violation(world.timeline.now_ms, 'the states of the replicas differ');
    const values = world.checkers.map(() => new Map<number, Uint8Array>());
    let left = replicas.length;
    for (const replica of replicas) {
      this.#compareLog(replica, through, values)
        .catch((error: unknown) => world.report(error))
        .finally(() => {
          left -= 1;
        });
    }
    await this.#advance(CONVERGE_MS, () => left === 0);
    if (left > 0) throw new Violation(world.timeline.now_ms, 'timed out reading the logs');
  }

  async #compareLog(replica: Replica, through: readonly number[], values: Map<number, Uint8Array>[]): Promise<void> {
    const world = this.#world;
    for (const [group, known] of values.entries()) {
      const last = through[group] ?? 0;
      let next = replica.node?.status(group).first_retained ?? 1;
      while (next <= last) {
        const entries = (await replica.log?.readRange(group, next, last, LOG_READ_BYTES)) ?? [];
        for (const { instance, body } of entries) {
          const { value } = entryOf(instance, body);
          const other = known.get(instance);
          if (other === undefined) known.set(instance, value);
          const is_chosen = instance === next && world.checker(group).isChosen(instance, value);
          const equal = other === undefined || Buffer.compare(other, value) === 0;
          if (!is_chosen || !equal)
            world.violation(`the log of replica ${replica.id} differs at instance ${next} of group ${group}`);
          next += 1;
        }
        if (entries.length === 0) {
          world.violation(`the log of replica ${replica.id} lacks instance ${next} of group ${group}`);
          return;
        }
      }
    }
  }
}

function describe(replica: Replica | null, world: World): string {
  if (replica === null) return 'down';
  const groups = world.checkers.map((_, group) => {
    return `${replica.node?.status(group).role} applied ${replica.appliedThrough(group)}`;
  });
  return [...groups, replica.node?.not_ready_reason, `${replica.scrubbed?.unrepaired} unrepaired`].join(', ');
}
