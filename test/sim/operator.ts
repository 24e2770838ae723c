/**
 * An operator who takes a place away from the groups and gives it back later, as `store_tool_main members` does: each wish is told to
 * all replicas again and again, until every group is as wanted. It goes on while everything heals.
 */
import { PhxError } from '../../src/ts/errors.js';
import type { TargetRole } from '../../src/ts/paxos/membership/reconfigure.js';
import type { Machine } from './machine.js';
import type { World } from './world.js';

const ASK_EVERY_MS = 200;
/** Between one wish and the next. */
const PAUSE_MEAN_MS = 1_000;
/** Of the places that are given back: on a new disk; as a learner first. */
const NEW_DISK = 0.3;
const LEARNER_FIRST = 0.5;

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
    const { random, machines } = this.#world;
    for (;;) {
      await this.#pause(random.wait(mean_ms));
      if (this.#world.healing) return;
      const machine = random.pick(machines);
      // What it said counts no more, as if its disk were lost: of a minority, too.
      if (this.#world.mayLoseDisk(machine)) await this.#removeAndAdd(machine);
    }
  }

  async #removeAndAdd(machine: Machine): Promise<void> {
    const world = this.#world;
    const { random } = world;
    machine.dismissed = true;
    if (machine.process?.leads(0) === true) world.sometimes('the place of a leader is removed');
    await this.#bring(machine, 'none');
    await this.#pause(random.wait(PAUSE_MEAN_MS));
    if (random.chance(NEW_DISK)) machine.renew();
    if (random.chance(LEARNER_FIRST)) {
      await this.#bring(machine, 'learner');
      await this.#pause(random.wait(PAUSE_MEAN_MS));
    }
    await this.#bring(machine, 'voter');
    machine.dismissed = false;
  }

  async #bring(machine: Machine, wanted: TargetRole): Promise<void> {
    const world = this.#world;
    const done = new Set<number>();
    world.trace(`the operator wants at place ${machine.id}: ${wanted}`);
    while (done.size < world.plan.groups || (wanted === 'voter' && machine.process?.ready !== true)) {
      for (const { process } of world.machines) {
        process?.deliver(() => {
          process.node?.membership.reconfigure(machine.id, wanted).then(
            (outcomes) => {
              for (const [group, { type }] of outcomes) if (type === 'done') done.add(group);
            },
            (error: unknown) => {
              if (!(error instanceof PhxError)) world.report(error);
            },
          );
        });
      }
      await this.#pause(ASK_EVERY_MS);
    }
    world.trace(`at place ${machine.id} is as wanted: ${wanted}`);
    world.sometimes(`a place gets as wanted: ${wanted}`);
  }

  #pause(duration_ms: number): Promise<void> {
    return new Promise((resolve) => this.#world.timeline.after(duration_ms, resolve));
  }
}
