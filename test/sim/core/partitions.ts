import type { Random } from '../../support/random.js';
import type { Replica } from './replica.js';

/** The blocked links of the simulated network. A link is blocked in one direction at a time. */
export class Partitions {
  readonly #random: Random;
  readonly #blocked = new Set<string>();

  constructor(random: Random) {
    this.#random = random;
  }

  blocks(from: number, to: number): boolean {
    return this.#blocked.has(`${from} ${to}`);
  }

  heal(): void {
    this.#blocked.clear();
  }

  toString(): string {
    return [...this.#blocked].join(', ');
  }

  /**
   * Ends the current partition and draws another one, or none. Passes the name of the drawn kind of partition to
   * `markReached`, unless that kind only blocks random links.
   */
  draw(active: readonly Replica[], leader: Replica | undefined, markReached: (name: string) => void): void {
    this.#blocked.clear();
    if (this.#random.chance(0.4)) return;
    const others = active.filter((replica) => replica !== leader);
    const kinds = ['silence', 'divide', 'any', 'split'] as const;
    const kind = leader === undefined || others.length === 0 ? 'any' : this.#random.pick(kinds);
    if (leader !== undefined && kind === 'silence') {
      markReached('no messages from the leader arrive');
      this.#silence(leader, others);
    } else if (leader !== undefined && kind === 'divide') {
      markReached('the leader is cut off from one replica');
      const other = this.#random.pick(others);
      this.#cut(leader, other);
      this.#cut(other, leader);
    } else if (kind === 'split') {
      markReached('the cluster is split');
      this.#split(active);
    } else {
      this.#any(active);
    }
  }

  /** Replaces the current partition with one between the replicas in `some` and all others. */
  between(active: readonly Replica[], some: ReadonlySet<number>): void {
    this.#blocked.clear();
    for (const from of active) {
      for (const to of active) if (some.has(from.id) !== some.has(to.id)) this.#cut(from, to);
    }
  }

  #any(active: readonly Replica[]): void {
    for (const from of active) {
      for (const to of active) if (from !== to && this.#random.chance(0.4)) this.#cut(from, to);
    }
  }

  /** Splits the replicas at random into two sides that cannot reach each other. */
  #split(active: readonly Replica[]): void {
    const half = new Set(active.filter(() => this.#random.chance(0.5)));
    for (const from of active) {
      for (const to of active) if (half.has(from) !== half.has(to)) this.#cut(from, to);
    }
  }

  /**
   * Blocks all messages from the leader, and those to it from all peers but one. Its lease expires without any notice.
   */
  #silence(leader: Replica, others: readonly Replica[]): void {
    const reachable = this.#random.pick(others);
    for (const other of others) {
      this.#cut(leader, other);
      if (other !== reachable) this.#cut(other, leader);
    }
  }

  #cut(from: Replica, to: Replica): void {
    this.#blocked.add(`${from.id} ${to.id}`);
  }
}
