/**
 * This folder runs one queue with filters and holds on the replicas of the queue simulator, under all of its faults,
 * and moves the queue meanwhile. The rules check every command.
 */
import type { Environment } from '../../../../src/ts/common/time/environment.js';
import type { PaxosNode } from '../../../../src/ts/paxos/node.js';
import type { Command } from '../../../../src/ts/paxos/replicated_log.js';
import { withCostlySteps } from '../../../store/named/costly_steps.js';
import { generatorsOf } from '../../../support/random.js';
import { MoveRules } from '../../moves/rules.js';
import { MOVES_SCENARIO, moveQueues, playAllStores, STORES } from '../../moves/scenario.js';
import type { Nemesis } from '../../replica/nemesis.js';
import type { Replica } from '../../replica/replica.js';
import type { Application, Counts, Scenario } from '../../replica/scenario.js';
import type { World } from '../../replica/world.js';
import { Clients } from '../clients.js';
import { advanceLateClocks } from '../drain.js';
import { History } from '../history.js';
import { ReplicaCheck } from '../replica_check.js';
import { SimRpc } from '../rpc.js';
import { drawServerSettings, Server, type ServerSettings } from '../server.js';
import { reporterOf } from '../workflows/simulated.js';
import { Observer } from './observer.js';
import { FilterPrograms } from './programs.js';

const MOVE_MEAN_MS = 700;

/** Runs filters and holds in a `Simulation`. */
export const FILTERS_SCENARIO: Scenario = {
  ...MOVES_SCENARIO,
  createApplication: (world, nemesis) => new FiltersApplication(world, nemesis),
};

/** Runs a seed. In some, steps cost so much that the replay of a few messages takes several commands. */
export function withDrawnSteps<Result>(seed: number, run: () => Promise<Result>): Promise<Result> {
  return withCostlySteps(generatorsOf(seed)('cost of steps').pick([1, 400, 4_000]), run);
}

class FiltersApplication implements Application {
  readonly #world: World;
  readonly #rpc: SimRpc;
  readonly #clients: Clients;
  readonly #settings: ServerSettings;
  readonly #replicas: ReplicaCheck;
  readonly #moves: MoveRules;
  readonly #observer: Observer;
  readonly #programs: FilterPrograms;
  #is_prepared = false;

  constructor(world: World, nemesis: Nemesis) {
    const history = new History(world, []);
    const violate = (rule: string, detail: string): void => world.violation(`${rule}: ${detail}`);
    this.#world = world;
    this.#rpc = new SimRpc(world, nemesis, STORES);
    this.#clients = new Clients(world, this.#rpc, history);
    this.#settings = drawServerSettings(world.random('settings'), world.seed);
    this.#replicas = new ReplicaCheck(world);
    this.#moves = new MoveRules(world);
    this.#observer = new Observer({ ...reporterOf(history), violate }, (line) => world.trace(line));
    this.#programs = new FilterPrograms((name) => world.random(name), this.#observer);
  }

  start(): void {
    const clients = this.#clients;
    clients.run('setup', async (client) => {
      await this.#programs.create(client);
      this.#is_prepared = true;
      this.#programs.start((role, program) => clients.keepRunning(role, program));
      if (client.random.chance(0.6)) clients.keepRunning('mover', (each) => moveQueues(each, MOVE_MEAN_MS));
    });
  }

  isPrepared(): boolean {
    return this.#is_prepared;
  }

  serve(replica: Replica, node: PaxosNode, environment: Environment): Server {
    return playAllStores(new Server(this.#world, this.#rpc, this.#settings, { replica, node, environment }));
  }

  apply({ store }: Replica, group: number, instance: number, commands: readonly Command[]): readonly unknown[] {
    const { partitions } = store.features(group);
    return this.#observer.apply(group, instance, commands, partitions, (some) => store.apply(group, instance, some));
  }

  applied(replica: Replica, group: number, instance: number, commands: readonly Command[]): void {
    this.#replicas.applied(replica, group, instance, commands);
    this.#moves.applied(replica, group, instance, commands);
  }

  heal(): void {
    advanceLateClocks(this.#world);
    this.#clients.killAll();
    this.#clients.run('drain', (client) => this.#programs.drain(client));
  }

  unfinished(): string | null {
    return this.#moves.unfinished() ?? this.#programs.unfinished ?? this.#replicas.unfinished();
  }

  finish(has_converged: boolean): void {
    if (has_converged) this.#replicas.finish();
  }

  counts(): Counts {
    return this.#programs.counts;
  }
}
