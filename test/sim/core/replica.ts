import type { Group } from '../../../src/ts/paxos/core/group.js';
import type { Member } from '../../../src/ts/paxos/core/members_codec.js';
import type { Contract } from './contract.js';
import type { SimDisk } from './disk.js';

/** A simulated replica: a Paxos core, its disk and its clock. */
export class Replica {
  /** The member id. It changes when the replica returns after its removal. */
  id: number;
  readonly disk: SimDisk;
  /** The replica's clock: true time times `rate` plus `offset_ms`. */
  readonly rate: number;
  offset_ms: number;
  group: Group | null = null;
  /** Runs the steps of `group`. */
  contract: Contract | null = null;
  /** Incremented on each start and crash, so that callbacks scheduled for a dead process do nothing. */
  epoch = 0;
  /** The epoch in which it got its last new member id, or 0. */
  returned_in_epoch = 0;
  paused_until_ms = 0;
  /** When the current pause began, or null. */
  paused_since_ms: number | null = null;
  /** When the machine was suspended, or null. Its monotonic clock stops during a suspension. */
  suspended_since_ms: number | null = null;
  applied_through = 0;
  /** Inputs that arrived during a pause. */
  backlog: (() => void)[] = [];
  /** Whether the replica was removed from the group and shut down for good. */
  decommissioned = false;
  /** Whether its disk was lost. Such a replica must not vote, and waits to be replaced. */
  wiped = false;
  /** Whether it has read a corrupt value from its disk without noticing. */
  corrupted = false;

  constructor(id: number, disk: SimDisk, rate: number, offset_ms: number) {
    this.id = id;
    this.disk = disk;
    this.rate = rate;
    this.offset_ms = offset_ms;
  }
}

/** The member record of a simulated replica, without a role. */
export function memberOf(id: number): Omit<Member, 'role'> {
  return { id, incarnation: id.toString(16).padStart(16, '0'), host: '127.0.0.1', port: 5_000 + id, site: '' };
}
