/** Finds the workflows that the lost cluster may have continued beyond their restored journals, or begun. */
import type {
  Init,
  JournalPlace,
  ListRestoredWorkflowsRequest,
  ListRestoredWorkflowsResponse,
  RestoredWorkflow,
} from '../../../../protocol/messages.js';
import { formatMessageId } from '../../../../protocol/queues/ids.js';
import { StepKind } from '../../../../protocol/queues/workflows.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { DeliveryState } from '../../../queue/tables/delivery.js';
import { isUnfinished } from '../../../queue/unfinished.js';
import { workflowsOf } from '../../workflows/state/slot.js';

const START: JournalPlace = { queue_uid: 0, queue_id: 0, group_id: 0, id: 0 };

/** The entries that only a time or a signal can end. An open step waits for the time of its retry. */
const TIMED_OR_SIGNALLED: readonly number[] = [StepKind.sleep, StepKind.signal, StepKind.any_signal, StepKind.run];

/** The number of some workflows, and the first of them. */
interface Listing {
  count: number;
  readonly first: Init<RestoredWorkflow>[];
}

/** A message that a page examines. */
interface Candidate {
  readonly id: number;
  readonly may_have_run: boolean;
}

/** Examines up to `examined_max` journals, or messages without one, in the partitions of a held Paxos group. */
export function listRestoredWorkflows(
  partitions: Iterable<Partition>,
  { from = START, limit, without_steps }: Pick<ListRestoredWorkflowsRequest, 'from' | 'limit' | 'without_steps'>,
  examined_max: number,
  wall_ms: number,
): Init<ListRestoredWorkflowsResponse> {
  const [active, waiting]: [Listing, Listing] = [
    { count: 0, first: [] },
    { count: 0, first: [] },
  ];
  const reply = (next?: JournalPlace): Init<ListRestoredWorkflowsResponse> => ({
    workflows: active.first,
    count: active.count,
    waiting: waiting.first,
    waiting_count: waiting.count,
    next,
  });
  const candidatesOf = without_steps ? messagesWithoutJournal : messagesWithJournal;
  let examined = 0;
  for (const { partition, group, place } of groupsFrom(partitions, from)) {
    for (const { id, may_have_run } of candidatesOf(partition, group, place.id)) {
      if (examined === examined_max) return reply({ ...place, id });
      examined += 1;
      // The lost cluster may have redriven or aborted a dead letter.
      if (!may_have_run || !(isUnfinished(partition, group, id) || group.dead.firstWithId(id))) continue;
      const listing = hasOnlyWaited(group, id, wall_ms) ? waiting : active;
      listing.count += 1;
      if (listing.first.length >= limit) continue;
      const { queue, index } = partition;
      listing.first.push({ queue: queue.name, group: group.entry.name, id: formatMessageId(queue, { index, id }) });
    }
  }
  return reply();
}

/**
 * Whether a workflow was waiting at the backup, and nothing that the cluster knows has ended the wait since. The outbox
 * repeats its signals and aborts during the hold, and those wake a workflow. A wait for children does not count, because
 * the lost cluster may have finished them.
 */
function hasOnlyWaited(group: LeaseGroup, id: number, wall_ms: number): boolean {
  const delivery = group.unsettled.get(id);
  if (delivery?.state !== DeliveryState.BACKOFF || !delivery.is_on_wall_clock || delivery.due_ms <= wall_ms)
    return false;
  const waits = workflowsOf(group)?.journals.waitsOf(group, id) ?? [];
  return waits.length > 0 && waits.every(({ kind }) => TIMED_OR_SIGNALLED.includes(kind));
}

function* messagesWithJournal(partition: Partition, group: LeaseGroup, first_id: number): Generator<Candidate> {
  const journals = workflowsOf(group)?.journals.by_group.get(group.entry.group_id);
  // A held group runs no step, so every entry is from the old cluster. A signal alone makes an empty journal.
  for (const { key: id, entries } of journals?.range(first_id) ?? [])
    yield { id, may_have_run: entries > 0 || partition.mayHaveRun(id) };
}

/** Nothing tells a workflow that has not begun from a plain message. Undos need `stable_keys`, so other queues are left out. */
function* messagesWithoutJournal(partition: Partition, group: LeaseGroup, first_id: number): Generator<Candidate> {
  if (!partition.settings.stable_keys) return;
  for (const id of partition.sparse?.may_have_run.from(first_id) ?? [])
    yield { id, may_have_run: workflowsOf(group)?.journals.get(group, id) === undefined };
}

/** The lease groups that do not lie before `from`, in order, each with the place at which it begins. */
function groupsFrom(
  partitions: Iterable<Partition>,
  from: JournalPlace,
): { partition: Partition; group: LeaseGroup; place: JournalPlace }[] {
  const found = [...partitions]
    .filter(({ sparse }) => sparse !== null)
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
