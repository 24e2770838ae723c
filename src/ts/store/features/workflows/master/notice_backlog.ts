/** Prepares the outcomes of a partition's children for the partition of their parents. */

import { LEASE_EXPIRED } from '../../../../common/text/error_text.js';
import type { ChildOutcome, Init } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import { messageIdFormatter } from '../../../../protocol/queues/ids.js';
import { BATCH_MESSAGES_MAX } from '../../../../protocol/queues/limits.js';
import { ResultNote } from '../../../../protocol/queues/methods.js';
import { CHILD_OUTCOMES } from '../../../../protocol/queues/workflows.js';
import {
  Absence,
  type Backlog,
  type BacklogKind,
  type BacklogTools,
  partitionKey,
} from '../../../delivery/forwarding/backlog.js';
import { reasonOf } from '../../../delivery/settlement.js';
import { targetOf } from '../../../host/context.js';
import type { Partition } from '../../../queue/partition.js';
import { ChildFlag, type ChildSender, OUTCOME_BITS } from '../state/children.js';
import { workflowsOf } from '../state/slot.js';

const NOTICES: BacklogKind = {
  first_batch_size: BATCH_MESSAGES_MAX,
  batch_size_max: BATCH_MESSAGES_MAX,
  warning: 'cannot report the outcomes of children to their parents; will retry',
  routine_reasons: ['queue_not_found', 'overloaded'],
};

/** The notices for one partition. They are discarded if its queue has been deleted. */
export function noticeBacklog(tools: BacklogTools, source_partition: Partition, to: ChildSender): Backlog {
  const { queue_uid, partition: index } = to;
  // Notices have their own task, because they must not wait behind the sends that a full queue refuses.
  const from = targetOf(source_partition);
  const target = `notices ${partitionKey(queue_uid, index)}`;
  const absence = new Absence();
  let has_failed = false;
  return {
    kind: NOTICES,
    id: `${from.queue_uid}/${source_partition.index} ${target}`,
    from,
    queue: to.queue,
    target,
    refsIn: (partition) => workflowsOf(partition)?.children.from(to)?.notices.refs,
    async read(partition, refs) {
      const finding = has_failed ? tools.findUnlessDeleted(to.queue, queue_uid) : tools.knownQueue(to.queue, queue_uid);
      has_failed = true;
      const reading = tools.reader.read(
        partition.queue_id,
        refs.filter(({ length }) => length > 0),
      );
      const [queue, stored] = await Promise.all([finding, reading]);
      if (!absence.isCertain(queue, tools.context.options.environment.monotonic_ms()))
        throw new QueueError('queue_not_found', `the catalog lacks queue "${to.queue}"`);
      const records = stored.values();
      const idOf = messageIdFormatter(partition.queue, partition.index);
      const outcomes = refs.map((ref) => {
        const { id, number, note, state, outcome: code } = to.notices.rowOf(ref);
        const outcome = CHILD_OUTCOMES[code & OUTCOME_BITS];
        const refused = outcome === 'dead_lettered' && (code & ChildFlag.is_refused) !== 0;
        const had_undo = (code & ChildFlag.had_undo) !== 0;
        const record = ref.length > 0 ? records.next().value : undefined;
        const details: Init<ChildOutcome> =
          outcome === 'acknowledged'
            ? { result_note: note, result: record }
            : { reason: reasonOf(Buffer.from(record ?? (note === ResultNote.STORED ? LEASE_EXPIRED : '')).toString()) };
        return {
          number,
          state,
          had_undo,
          is_final: (code & ChildFlag.is_final) !== 0,
          child: { queue: partition.queue.name, id: idOf(id), outcome, refused, ...details },
        };
      });
      const request = { queue_uid: from.queue_uid, partition: partition.index, outcomes };
      return {
        sends: queue ? [{ method: 'ReportChildren', queue, index, request }] : [],
        removeThrough(through) {
          has_failed = queue === undefined;
          return tools.context.apply(from, 'notices_sent', { target: { queue_uid, partition: index }, through });
        },
      };
    },
  };
}
