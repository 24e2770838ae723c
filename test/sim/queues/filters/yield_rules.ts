/** A message that has been postponed repeatedly gets no lease too early while its tenant has others that could get one. */
import { tenantOf } from '../../../../src/ts/store/queue/lanes/lane.js';
import { YIELD_LEASES_MIN } from '../../../../src/ts/store/queue/lanes/yielding.js';
import type { Reporter } from '../workflows/rules.js';
import type { Change } from './view.js';

/** For each message that yields, by group and position: the group's last lease before it began to. */
export type Yielding = ReadonlyMap<string, number>;

/** Checks a command against the messages that yielded before it, and returns those that do after it. */
export function checkYielding(earlier: Yielding, change: Change, reporter: Reporter): Yielding {
  const { command, partition, before, after } = change;
  const yielding = new Map<string, number>();
  for (const group of partition.shared?.groups ?? []) {
    const { scheduler, unsettled, entry } = group;
    for (const { id, position, lane, lease } of unsettled.values()) {
      const key = `${entry.group_id} ${position}`;
      const since = earlier.get(key);
      if (scheduler.isYielding(position)) {
        yielding.set(key, since ?? before.groups.get(entry.group_id)?.last_lease ?? 0);
      } else if (since !== undefined && lease > since && command.lease?.is_draining === false) {
        reporter.sometimes('a message that has yielded gets a lease');
        const passed = [...group.refsIn(group.in_backlog, 0)].find(
          (ref) => tenantOf(ref.lane) === tenantOf(lane) && scheduler.isEligible(ref.lane, ref.position),
        );
        if (passed !== undefined && lease - since <= YIELD_LEASES_MIN && !group.is_behind)
          reporter.violate('postponed message went first', `${id} before ${passed.id} in group ${entry.name}`);
      }
    }
  }
  if (yielding.size > 0 && before.queue_id !== after.queue_id)
    reporter.sometimes('a partition moves while a message yields');
  return yielding;
}
