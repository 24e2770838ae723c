import { PhxError } from '../../../src/ts/errors.js';
import type { Replica } from './replica.js';

/** The simulator's global view of all replicas, which no single replica has. */
export class ClusterView {
  readonly replicas: Replica[] = [];

  /** The replicas that have not been decommissioned, whether up or down. */
  get active(): Replica[] {
    return this.replicas.filter(({ decommissioned }) => !decommissioned);
  }

  get leader(): Replica | undefined {
    return this.replicas.find(({ group }) => group?.role === 'leader');
  }

  /** The members of the leader's newest configuration. */
  get members(): Replica[] {
    const newest = this.leader?.group?.configurations.at(-1);
    return this.replicas.filter(({ id }) => newest?.members.some((member) => member.id === id) === true);
  }

  /** The active replicas that have lost their disk or read a corrupt value. */
  get impaired(): Replica[] {
    return this.active.filter(({ wiped, corrupted }) => wiped || corrupted);
  }

  /**
   * Whether the cluster can afford to lose one disk: no replica is impaired, and no membership change is in progress.
   */
  get canLoseDisk(): boolean {
    const group = this.leader?.group;
    const newest = group?.configurations.at(-1);
    if (group === undefined || group === null || newest === undefined || group.chosen_through < newest.from)
      return false;
    const voters = newest.members.filter(({ role }) => role === 'voter');
    const found = this.replicas.filter(({ id }) => voters.some((voter) => voter.id === id));
    const holding = found.filter(({ applied_through }) => applied_through >= newest.from);
    return this.impaired.length === 0 && voters.length >= 3 && 2 * holding.length > voters.length;
  }

  /**
   * The replicas that consider themselves master. A suspended machine serves no clients, so it is checked when it
   * resumes.
   */
  masters(clock: (replica: Replica) => number): Replica[] {
    return this.replicas.filter(
      (replica) => replica.suspended_since_ms === null && replica.group?.isMaster(clock(replica)) === true,
    );
  }

  /**
   * Returns one side of a network partition during a membership change: the ids of the leader and of the members that
   * are leaving or joining, according to the given replica's configurations.
   */
  sideOf({ group }: Replica, side: 'leaving' | 'joining'): ReadonlySet<number> {
    const old = group?.configurations.at(0)?.members.map(({ id }) => id) ?? [];
    const now = group?.configurations.at(-1)?.members.map(({ id }) => id) ?? [];
    const some = side === 'leaving' ? old.filter((id) => !now.includes(id)) : now.filter((id) => !old.includes(id));
    return new Set(this.leader === undefined ? some : [this.leader.id, ...some]);
  }

  /** Whether the replica may stop with this error: only a divergence caused by an injected corruption is expected. */
  mayStop(replica: Replica, error: unknown): boolean {
    const diverged = error instanceof PhxError && error.code === 'LOG_DIVERGED';
    if (!diverged || replica.corrupted) return diverged;
    // With only two voters no majority shows which one is corrupt, so the healthy one may stop.
    const voters = replica.group?.configurations.at(-1)?.members.filter(({ role }) => role === 'voter') ?? [];
    return voters.length <= 2 && this.active.some(({ corrupted }) => corrupted);
  }

  /** Whether all members have the same applied index and none of them is impaired. */
  get isConverged(): boolean {
    const [first, ...rest] = this.members.map(({ applied_through }) => applied_through);
    const impaired = this.impaired.some((replica) => this.members.includes(replica));
    return rest.every((applied) => applied === first) && !impaired;
  }

  toString(): string {
    return this.active.map((replica) => describe(replica)).join('; ');
  }
}

function describe({ id, group, wiped, corrupted }: Replica): string {
  if (group === null) return `${id}: down`;
  const members = group.configurations.map(({ from, members: list }) => `${list.map((each) => each.id)} from ${from}`);
  const flags = [wiped ? 'wiped' : '', corrupted ? 'corrupted' : ''].join(' ');
  return `${id}: ${group.role} ${flags} applied ${group.applied_through}, members ${members.join(', ')}`;
}
