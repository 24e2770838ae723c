/**
 * Upper bounds on the tenants that an operator's command adds to groups. The groups create them in later steps, which
 * nothing can refuse, and a tenant takes several times the memory of a message.
 */
import type { GroupEntry, Init, PartitionCommand } from '../../../protocol/messages.js';
import type { LaneGroup } from '../../queue/lanes/lane_group.js';
import { INSTANCE_STEPS_MAX } from '../../queue/limits.js';
import type { Partition } from '../../queue/partition.js';

/** The tenants that a replay or one step of a redrive adds to a group in a partition. */
export function tenantsOfCommand(partition: Partition, command: Init<PartitionCommand>): number {
  const { replay, dead_letters, group_id = 0 } = command;
  const { messages } = partition;
  const group = partition.findLaneGroup(group_id);
  if (group === undefined) return 0;
  if (dead_letters?.redrive === true) return Math.min(group.dead.lane_count, INSTANCE_STEPS_MAX);
  const first = replay === undefined ? undefined : messages.firstSince(replay.since_ms ?? 0);
  return first === undefined ? 0 : Math.min(missingTenants(partition, group), messages.sumFrom(first.position).count);
}

/**
 * The tenants that the new ones among a queue's groups get in a partition. Those of a first group do not count: their
 * memory is reserved (usage.ts), and nothing could drain the queue if that group were refused.
 */
export function tenantsOfGroups({ groups, shared, delayed }: Partition, wanted: readonly GroupEntry[]): number {
  let count = 0;
  for (const { group_id, starts_at_latest } of wanted.slice(groups.size === 0 ? 1 : 0)) {
    if (!groups.has(group_id)) count += delayed.lane_count + (starts_at_latest ? 0 : (shared?.lanes.count ?? 0));
  }
  return count;
}

/** The tenants that the groups of a partition have yet to create for earlier commands. */
export function unscheduledTenants(partition: Partition): number {
  let count = 0;
  for (const group of partition.shared?.groups ?? []) if (group.is_behind) count += missingTenants(partition, group);
  return count;
}

function missingTenants({ shared }: Partition, { scheduler }: LaneGroup): number {
  return Math.max(0, (shared?.lanes.count ?? 0) - scheduler.tenant_count);
}
