/** Prepares the dead letters of a lease group for their queue's `dead_letter_queue`. */

import type { Init, QueueMessage } from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import { formatMessageId } from '../../../protocol/queues/ids.js';
import { BATCH_MESSAGES_MAX } from '../../../protocol/queues/limits.js';
import { decodeRecords } from '../../../protocol/queues/many_headers.js';
import { forwardedCopy } from '../../../protocol/queues/message.js';
import { earlierOrigins } from '../../../protocol/queues/origins.js';
import { partitionOfKey } from '../../../store_client/queues/sending/partitioning.js';
import { dedupIdsOf } from '../../features/dedup/state/dedup_ids.js';
import { workIdOfCopy } from '../../features/identities/master/identities.js';
import { redrivesOf, renewalOf } from '../../features/identities/state/identities.js';
import { readLastErrors } from '../../features/results/master/dead_letter_search.js';
import { readNames } from '../../features/workflows/master/journal_reader.js';
import { isRunFromBeforeRaise } from '../../features/workflows/state/indexed_runs.js';
import { workflowsOf } from '../../features/workflows/state/slot.js';
import { targetOf } from '../../host/context.js';
import type { LeaseGroup } from '../../queue/lease_group.js';
import type { Partition } from '../../queue/partition.js';
import { isStaying, stayingCount } from '../../queue/tables/staying_letters.js';
import { reasonOf } from '../settlement.js';
import type { Backlog, BacklogKind, BacklogTools } from './backlog.js';

const DEAD_LETTERS: BacklogKind = {
  // The target stores a batch whole or not at all, and a small one fits in whatever space it has.
  first_batch_size: 1,
  batch_size_max: BATCH_MESSAGES_MAX,
  warning: 'cannot move dead letters to the dead_letter_queue; will retry',
  routine_reasons: ['queue_not_found', 'group_not_found'],
};

/** The dead letters of a group. They go to whichever queue has the name of the `dead_letter_queue`. */
export function deadLetterBacklog(tools: BacklogTools, source_partition: Partition, group_id: number): Backlog {
  const { context, reader } = tools;
  const from = targetOf(source_partition, group_id);
  const name = source_partition.settings.dead_letter_queue;
  // Under this name, a `dead_letter_queue` remembers how far the group has forwarded.
  const source = `${source_partition.queue.queue_uid}/${source_partition.index}/${group_id}`;
  const removeThrough = async (position: number): Promise<void> => {
    const before = position + 1;
    const present = (): LeaseGroup | undefined => context.find(from)?.groups.get(group_id);
    const has_details = workflowsOf(present()) || present()?.staying_letters;
    const command = has_details ? { before, is_forwarded: true } : { before };
    // One command may run out of steps before it has removed them all.
    do await context.apply(from, 'dead_letters', command);
    while ((present()?.dead.firstFrom(passedBefore(present()))?.position ?? before) < before);
  };
  return {
    kind: DEAD_LETTERS,
    id: source,
    from,
    queue: name,
    refsIn({ settings, groups }) {
      const group = groups.get(group_id);
      if (group === undefined || settings.dead_letter_queue !== name) return undefined;
      return { count: group.dead.count - stayingCount(group), from: () => group.dead.from(passedBefore(group)) };
    },
    async read(partition, oldest) {
      const group = partition.group(group_id);
      const refs = oldest.filter((ref) => !isStaying(group, ref));
      const failed_steps = refs.map(({ id }) => workflowsOf(group)?.journals.failedStepOf(group, id));
      const renewals = refs.map(({ id }) => renewalOf(group, id));
      const redrives = refs.map(({ id }) => redrivesOf(group, id));
      const are_old_runs = refs.map(({ id }) => isRunFromBeforeRaise(partition, group, id));
      const [messages, errors, step_names, target] = await Promise.all([
        reader.read(partition.queue_id, refs).then(decodeRecords),
        readLastErrors(reader, partition, group, refs),
        readNames(
          reader,
          partition.queue_id,
          failed_steps.flatMap((record) => record ?? []),
        ),
        tools.findQueue(name),
      ]);
      if (target === undefined) throw new QueueError('unavailable', `there is no queue "${name}"`);
      const sends = new Map<number, { source: string; messages: Init<QueueMessage>[]; sequences: number[] }>();
      for (const [at, stored] of messages.entries()) {
        const { id = 0, attempts = 0, position = 0 } = refs[at] ?? {};
        const { key, tenant, dedup_id, sent_at_ms } = stored;
        const death = { id, group: group.entry.name, renewal: renewals[at] ?? 0, redrives: redrives[at] ?? 0 };
        const origin = {
          queue: partition.queue.name,
          group: group.entry.name,
          id: formatMessageId(partition.queue, { index: partition.index, id }),
          reason: reasonOf(errors[at] ?? ''),
          attempts,
          sent_at_ms,
          dedup_id,
          content_hash: dedupIdsOf(partition)?.once.rows.get(id)?.content_hash,
          renewal: death.renewal,
          has_stable_key: stored.has_stable_key,
          work_id: stored.work_id,
          spawns_by_index: stored.spawns_by_index,
          earlier: earlierOrigins(stored.origin),
          parent: stored.parent,
          retry: partition.sparse?.retries.get(id),
          failed_step: failed_steps[at] && step_names.shift(),
          has_journal: workflowsOf(group)?.journals.get(group, id) !== undefined,
        };
        // A repetition must reach the same partition, which is the one that can recognize it.
        const index = (tenant || key) === '' ? id % target.partitions.length : partitionOfKey(target, tenant || key);
        const send = sends.get(index) ?? { source, messages: [], sequences: [] };
        sends.set(index, send);
        const work_id = workIdOfCopy(partition, name, stored, death);
        const spawns_by_content = !stored.spawns_by_index && !are_old_runs[at];
        const may_have_run = partition.mayHaveRun(id);
        send.messages.push({ work_id, spawns_by_content, may_have_run, ...forwardedCopy(stored, origin) });
        send.sequences.push(position);
      }
      return { sends: Array.from(sends, ([index, request]) => ({ queue: target, index, request })), removeThrough };
    },
  };
}

/** The position before which a group has no dead letters left but those that stay in it. */
function passedBefore(group: LeaseGroup | undefined): number {
  return group?.staying_letters?.passed_before ?? 0;
}
