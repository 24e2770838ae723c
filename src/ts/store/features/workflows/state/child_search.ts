/** Finds the children of workflows in a backlog. When memory is short, only they get leases, because they end their parents. */
import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { Partition } from '../../../queue/partition.js';
import { SCHEDULE_COST, SEARCH_COST, type StepBudget } from '../../../queue/step_budget.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { workflowsOf } from './slot.js';

/** A search for children, which may continue over several commands. */
export interface ChildSearch {
  /** The id at which the search continues. It returns to 1 after the last child. */
  from: number;
  readonly steps: StepBudget;
}

/** Finds a child that can get its first lease, wherever it is in the backlog. */
export function nextChild(partition: Partition, group: LaneGroup, search: ChildSearch): MessageRef | undefined {
  const { entry, unsettled, scheduler } = group;
  for (const { key: id, group_id } of workflowsOf(partition)?.children.unfinished.range(search.from) ?? []) {
    search.from = id;
    const is_new = group_id === entry.group_id && unsettled.get(id) === undefined;
    if (!search.steps.take(is_new ? SEARCH_COST : SCHEDULE_COST)) return undefined;
    const ref = is_new ? partition.messages.firstWithId(id) : undefined;
    if (ref && scheduler.isEligible(ref.lane, ref.position) && scheduler.hasQuota(ref.lane)) return ref;
  }
  search.from = 1;
  return undefined;
}
