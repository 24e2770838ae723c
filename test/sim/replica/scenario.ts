/** The hooks through which a simulator of a service reuses the machines, the network and the faults of this folder. */
import type { Environment } from '../../../src/ts/common/time/environment.js';
import type { PaxosNode } from '../../../src/ts/paxos/node.js';
import type { Command } from '../../../src/ts/paxos/replicated_log.js';
import type { Random } from '../../support/random.js';
import type { Plan } from './faults.js';
import type { Nemesis } from './nemesis.js';
import type { Replica } from './replica.js';
import type { World } from './world.js';

/** What a simulation runs on its replicas. */
export interface Scenario {
  /** Adjusts the plan drawn from the seed. */
  readonly adjustPlan?: (drawn: Plan, random: Random) => Plan;
  /** @default the load of workload.ts */
  readonly createApplication?: (world: World, nemesis: Nemesis) => Application;
}

/** The clients of a run, the service that answers them, and their checks. */
export interface Application {
  start(): void;
  /** If present, faults begin only once this returns true, so that a short run is not spent on its setup. */
  isPrepared?(): boolean;
  /** Called when a replica's node has started. `environment` has the clocks and timers of its process. */
  serve?(replica: Replica, node: PaxosNode, environment: Environment): Service;
  /** If present, applies an instance to the replica's store, and returns the results of its commands. */
  apply?(replica: Replica, group: number, instance: number, commands: readonly Command[]): readonly unknown[];
  /** Called when a replica has applied an instance, also while it replays its log. */
  applied?(replica: Replica, group: number, instance: number, commands: readonly Command[]): void;
  /** Called when all faults have ended. */
  heal(): void;
  /** Describes the work that the run still waits for after healing. Returns null if there is none. */
  unfinished(): string | null;
  /** Makes the final checks, and throws a Violation if one fails. It is also called if the run has not converged. */
  finish?(has_converged: boolean): void;
  counts(): Counts;
}

/** The number of writes that clients began and that were acknowledged, and the number of their reads. */
export interface Counts {
  readonly proposed: number;
  readonly acknowledged: number;
  readonly reads: number;
}

/** The part of an application that lives and dies with a replica's process. */
export interface Service {
  /** Called during a graceful shutdown, before the node closes. */
  stop(): void;
  /** Called when the process has died. */
  killed(): void;
}
