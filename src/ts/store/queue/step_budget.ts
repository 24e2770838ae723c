import { INSTANCE_LEASES_MAX, INSTANCE_STEPS_MAX, LEASES_MIN, PARTITION_STEPS_MIN } from './limits.js';

/** The cost in steps of scheduling a message. */
export const SCHEDULE_COST = 0.25;
/** The cost in steps of finding a message by its id. */
export const SEARCH_COST = 4;
/** The cost in steps of comparing a message with a group's filter, or with the tenant and key of a purge. */
export const EXAMINE_COST = 0.05;

/** A work budget. One step is the cost of moving one message. Unlike a time limit, it stops all replicas alike. */
export class StepBudget {
  left: number;

  constructor(count: number) {
    this.left = count;
  }

  /** Whether another piece of work may start. If so, it deducts the cost. */
  take(cost = 1): boolean {
    if (this.left <= 0) return false;
    this.left -= cost;
    return true;
  }
}

/** The work that all commands of one Paxos instance share, so that a burst cannot delay a heartbeat. */
export class InstanceBudget {
  readonly steps = new StepBudget(0);
  #leases = 0;
  #instance = 0;
  readonly #served = new Set<object>();

  /** Renews the budget if a command is the first of its instance. */
  begin(instance: number): void {
    if (instance === this.#instance) return;
    this.#instance = instance;
    this.steps.left = INSTANCE_STEPS_MAX;
    this.#leases = INSTANCE_LEASES_MAX;
    this.#served.clear();
  }

  /** Guarantees each partition a few steps, even if earlier partitions have used up the instance's budget. */
  serve(partition: object): void {
    if (this.#served.has(partition)) return;
    this.#served.add(partition);
    this.steps.left = Math.max(this.steps.left, PARTITION_STEPS_MIN);
  }

  /** The number of messages that the next command may lease. */
  get leases_max(): number {
    return Math.max(this.#leases, LEASES_MIN);
  }

  countLeases(count: number): void {
    this.#leases -= count;
  }
}
