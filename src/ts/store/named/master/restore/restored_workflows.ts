/** Finds the workflows that the lost cluster may have continued beyond their restored journals. */
import type {
  Init,
  JournalPlace,
  ListRestoredWorkflowsRequest,
  ListRestoredWorkflowsResponse,
  RestoredWorkflow,
} from '../../../../protocol/messages.js';
import { formatMessageId } from '../../../../protocol/queues/ids.js';
import type { LeaseGroup } from '../../replicated/leases/lease_group.js';
import type { Partition } from '../../replicated/leases/partition.js';
import { isUnfinished } from '../../replicated/leases/unfinished.js';

const START: JournalPlace = { queue_uid: 0, queue_id: 0, group_id: 0, id: 0 };

/** Examines up to `journals_max` journals of the partitions of a held Paxos group. */
export function listRestoredWorkflows(
  partitions: Iterable<Partition>,
  { from = START, limit }: Pick<ListRestoredWorkflowsRequest, 'from' | 'limit'>,
  journals_max: number,
): Init<ListRestoredWorkflowsResponse> {
  const workflows: Init<RestoredWorkflow>[] = [];
  let count = 0;
  let examined = 0;
  for (const { partition, group, place } of groupsFrom(partitions, from)) {
    const journals = group.workflows?.journals.by_group.get(place.group_id);
    for (const { key: id, entries } of journals?.range(place.id) ?? []) {
      if (examined === journals_max) return { workflows, count, next: { ...place, id } };
      examined += 1;
      // A held group runs no step, so every entry is from the old cluster. A signal alone makes an empty journal.
      const may_have_run = entries > 0 || partition.mayHaveRun(id);
      if (!may_have_run || !isUnfinished(partition, group, id)) continue;
      count += 1;
      if (workflows.length >= limit) continue;
      const { queue, index } = partition;
      workflows.push({ queue: queue.name, group: group.entry.name, id: formatMessageId(queue, { index, id }) });
    }
  }
  return { workflows, count };
}

/** The lease groups with workflows that do not lie before `from`, in order, each with the place at which it begins. */
function groupsFrom(
  partitions: Iterable<Partition>,
  from: JournalPlace,
): { partition: Partition; group: LeaseGroup; place: JournalPlace }[] {
  const found = [...partitions]
    .filter(({ control }) => control?.workflows)
    .flatMap((partition) =>
      Array.from(partition.groups, ([group_id, group]) => {
        const place = { queue_uid: partition.queue.queue_uid, queue_id: partition.queue_id, group_id, id: 0 };
        return { partition, group, place: compareGroups(place, from) === 0 ? from : place };
      }),
    );
  return found
    .filter(({ place }) => compareGroups(place, from) >= 0)
    .sort((one, other) => compareGroups(one.place, other.place));
}

function compareGroups(one: JournalPlace, other: JournalPlace): number {
  return one.queue_uid - other.queue_uid || one.queue_id - other.queue_id || one.group_id - other.group_id;
}
