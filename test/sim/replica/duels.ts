/**
 * Provokes duels: a leader and a rival that cannot reach each other compete for the votes of the other replicas. A
 * voter that has answered one of the two is restarted, and at first reaches only the other. If the voter lost its
 * promise or lease grant in the restart, both competitors could then win a majority.
 */
import type { Machine } from './machine.js';
import type { World } from './world.js';

/**
 * In multiples of the lease length: the duration of a duel, and the range of the delay before the replicas that granted
 * the lease restart.
 */
const DURATION = 3;
const RESTART_MIN = 1;
const RESTART_MAX = 2;

interface Duel {
  readonly leader: Machine;
  /** True if the leader is cut off from all replicas until one of them has voted for a rival. */
  readonly is_isolated: boolean;
}

/** Runs at most one duel at a time. */
export class Duels {
  readonly #world: World;
  #duel: Duel | null = null;

  constructor(world: World) {
    this.#world = world;
  }

  /** Starts a duel, by cutting the leader off either from one chosen rival or from all replicas. */
  begin(leader: Machine): void {
    if (this.#duel !== null) return;
    const { network, timeline, plan, machines } = this.#world;
    const random = this.#world.random('duels');
    const { lease_ms } = plan.core;
    const others = machines.filter((machine) => machine !== leader);
    const is_isolated = random.chance(0.5);
    this.#duel = { leader, is_isolated };
    if (is_isolated) {
      for (const other of others) this.#disconnect(leader, other);
    } else {
      const rival = random.pick(others);
      this.#disconnect(leader, rival);
      timeline.after(lease_ms * random.between(RESTART_MIN, RESTART_MAX), () => {
        if (this.#world.healing) return;
        this.#world.sometimes('the grantors of a lease restart');
        for (const other of others) if (other !== rival) this.#restart(other, leader, rival);
      });
    }
    timeline.after(lease_ms * DURATION, () => {
      this.#duel = null;
      network.unblockAll();
    });
  }

  /** Called when `voter` has sent a promise. Restarts it if an isolated leader still considers itself leader. */
  onPromise(voter: Machine): void {
    const { machines, healing } = this.#world;
    if (healing || this.#duel?.is_isolated !== true) return;
    const { leader } = this.#duel;
    const rival = machines.find((machine) => machine !== voter && machine.process?.isCandidate(0) === true);
    if (leader.process?.leads(0) !== true || leader === voter || rival === undefined) return;
    this.#world.sometimes('a vote is granted while another replica leads');
    this.#restart(voter, rival, leader);
  }

  /**
   * Restarts `voter` and connects it to `other`, the competitor that it has not voted for. Messages between `voter` and
   * `one`, the competitor that it has voted for, are delayed, so `one` learns of the restart late.
   */
  #restart(voter: Machine, one: Machine, other: Machine): void {
    const { network, plan } = this.#world;
    const random = this.#world.random('duels');
    const duration_ms = plan.core.lease_ms * random.between(0.2, 0.6);
    network.clog(one.id, voter.id, duration_ms);
    network.clog(voter.id, one.id, duration_ms);
    this.#reconnect(other, voter);
    voter.crash(true);
  }

  #disconnect(one: Machine, other: Machine): void {
    this.#world.network.block(one.id, other.id);
    this.#world.network.block(other.id, one.id);
  }

  #reconnect(one: Machine, other: Machine): void {
    this.#world.network.unblock(one.id, other.id);
    this.#world.network.unblock(other.id, one.id);
  }
}
