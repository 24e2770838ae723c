/** How a group stands at this replica, for metrics and the status page. */
import type { CheckpointRecord } from '../checkpoint/format.js';
import type { Group } from '../core/group.js';
import { replicaNumberOf } from '../core/member_ids.js';

export interface GroupStatus {
  readonly role: string;
  /** Place of the replica believed to lead. */
  readonly leader: number | null;
  readonly ballot: number;
  readonly chosen_through: number;
  readonly waiting: number;
  /** Instance of the newest checkpoint, and the lowest one that the log keeps. */
  readonly checkpoint: number;
  readonly first_retained: number;
  /** It takes no part: a state that came is put in place, or damaged entries are fetched. */
  readonly stands_still: boolean;
  /** Entries are fetched for a checkpoint that came; it takes part meanwhile. */
  readonly fetches: boolean;
  /** How much longer this replica holds the lease of a master, in milliseconds. */
  readonly lease_left_ms: number;
  /** The length of the lease that this replica asks for when it leads. */
  readonly lease_ms: number;
  /** By how much timeouts are extended because the lease is longer than usual. */
  readonly timeout_extension_ms: number;
  /** The newest members. */
  readonly members: readonly MemberStatus[];
}

export interface MemberStatus {
  readonly id: number;
  /** Of the replica in the configuration. */
  readonly place: number;
  readonly role: string;
  /** Up to where it had applied when it last answered this replica as its leader; null where this one does not lead. */
  readonly applied_through: number | null;
}

/** What holds for a group without a checkpoint. */
const NO_CHECKPOINT = { instance: 0, first_retained: 1 } as const;

export function groupStatus(
  core: Group,
  record: CheckpointRecord | null,
  brought: Pick<GroupStatus, 'stands_still' | 'fetches'>,
  now_ms: number,
): GroupStatus {
  const { self, role, leader } = core;
  const { instance, first_retained } = record ?? NO_CHECKPOINT;
  const newest = core.configurations.at(-1)?.members ?? [];
  return {
    role,
    leader: leader === null ? null : replicaNumberOf(leader),
    ballot: core.ballot,
    chosen_through: core.chosen_through,
    waiting: core.waiting,
    checkpoint: instance,
    first_retained,
    stands_still: brought.stands_still,
    fetches: brought.fetches,
    lease_left_ms: Math.round(core.leaseLeft(now_ms)),
    lease_ms: core.lease_ms,
    timeout_extension_ms: core.timeout_extension_ms,
    members: newest.map((member) => ({
      id: member.id,
      place: replicaNumberOf(member.id),
      role: member.role,
      applied_through: member.id === self ? core.applied_through : role === 'leader' ? core.appliedAt(member.id) : null,
    })),
  };
}
