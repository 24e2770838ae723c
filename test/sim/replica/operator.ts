/** Membership changes for the simulator. */
import { PhxError } from '../../../src/ts/errors.js';
import type { TargetRole } from '../../../src/ts/paxos/membership/reconfigure.js';
import type { Machine } from './machine.js';
import type { World } from './world.js';

const RETRY_MS = 200;
/** Mean pause between two membership changes. */
const PAUSE_MEAN_MS = 1_000;
/** Probabilities that a removed replica returns with an empty disk, and that it returns as a learner first. */
const NEW_DISK_CHANCE = 0.3;
const LEARNER_FIRST_CHANCE = 0.5;

/**
 * Removes a replica from all Paxos groups and later adds it back, as `store_tool_main members` does. Each request is
 * repeated on all replicas until every group has applied it. A change in progress continues after fault injection has
 * ended.
 */
export class Operator {
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
  }

  start(): void {
    const { members_mean_ms } = this.#world.plan.faults;
    if (!Number.isFinite(members_mean_ms)) return;
    void this.#work(members_mean_ms);
  }

  async #work(mean_ms: number): Promise<void> {
    const { machines } = this.#world;
    const random = this.#world.random('operator');
    for (;;) {
      await this.#pause(random.wait(mean_ms));
      if (this.#world.healing) return;
      const machine = random.pick(machines);
      // Removing a replica discards its votes, as losing its disk does, so the same minority limit applies.
      if (this.#world.mayLoseDisk(machine)) await this.#removeAndAdd(machine);
    }
  }

  async #removeAndAdd(machine: Machine): Promise<void> {
    const world = this.#world;
    const random = world.random('operator');
    machine.is_removed = true;
    if (machine.process?.leads(0) === true) world.sometimes('a leader is removed from the membership');
    await this.#changeRole(machine, 'none');
    await this.#pause(random.wait(PAUSE_MEAN_MS));
    if (random.chance(NEW_DISK_CHANCE)) machine.replace();
    if (random.chance(LEARNER_FIRST_CHANCE)) {
      await this.#changeRole(machine, 'learner');
      await this.#pause(random.wait(PAUSE_MEAN_MS));
    }
    await this.#changeRole(machine, 'voter');
    machine.is_removed = false;
  }

  async #changeRole(machine: Machine, role: TargetRole): Promise<void> {
    const world = this.#world;
    const done = new Set<number>();
    world.trace(`the operator requests role ${role} for replica ${machine.id}`);
    while (done.size < world.plan.groups || (role === 'voter' && machine.process?.ready !== true)) {
      for (const { process } of world.machines) {
        process?.deliver(() => {
          process.node?.membership.reconfigure(machine.id, role).then(
            (outcomes) => {
              for (const [group, { type }] of outcomes) if (type === 'done') done.add(group);
            },
            (error: unknown) => {
              if (!(error instanceof PhxError)) world.report(error);
            },
          );
        });
      }
      await this.#pause(RETRY_MS);
    }
    world.trace(`replica ${machine.id} has role ${role}`);
    world.sometimes(`a replica reaches the requested role: ${role}`);
  }

  #pause(duration_ms: number): Promise<void> {
    return new Promise((resolve) => this.#world.timeline.after(duration_ms, resolve));
  }
}
