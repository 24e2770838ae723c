/** Completes the messages that an ack or a `continueAsNew` sends, from the record of their sender. */
import { type FollowUpPlace, followUpId, type Root } from '../../../common/queue_api/identity.js';
import { decode, type ForwardedMessage, type QueueTarget } from '../../../protocol/messages.js';
import { BATCH_BYTES_MAX } from '../../../protocol/queues/limits.js';
import { pickFromRecords } from '../../../protocol/queues/many_headers.js';
import { NO_REQUEST_FIELDS } from '../../../store_client/queues/settling/ack_sends.js';
import { contentOf, rootOf } from '../../features/identities/master/identities.js';
import { renewalOf } from '../../features/identities/state/identities.js';
import { isRunFromBeforeRaise } from '../../features/workflows/state/indexed_runs.js';
import { workflowsOf } from '../../features/workflows/state/slot.js';
import type { QueueContext } from '../../host/context.js';
import type { RecordReader } from '../../host/record_reader.js';
import type { LeaseGroup } from '../../queue/lease_group.js';
import type { Partition } from '../../queue/partition.js';
import type { MessageRef } from '../../queue/tables/message_ref.js';
import { firstRefs } from './backlog.js';
import { type Inherited, withInheritance } from './inheritance.js';

/** The messages that are sent on behalf of the message with this id. */
export interface FollowUps {
  readonly id: number;
  readonly sends: readonly ForwardedMessage[];
}

/** What follow-ups need to know about their sender. */
interface Sender extends Inherited {
  readonly root: Root;
  readonly continuations: number;
  /** Whether an earlier copy of its follow-ups may have spawned children by index. */
  readonly is_old_run: boolean;
}

/**
 * Returns the checked follow-ups of each message as a command has them: with their identities, with what they inherit, and
 * with their sender's `may_have_run`. Rejects with QueueError.
 */
export async function prepareFollowUps(
  context: QueueContext,
  reader: RecordReader,
  target: QueueTarget,
  cause: FollowUpPlace['cause'],
  all: readonly FollowUps[],
): Promise<ForwardedMessage[][]> {
  const partition = context.partition(target);
  // Every partition has stable keys once messages inherit.
  if (!partition.settings.stable_keys && !all.some(({ sends }) => sends.some((each) => each.has_stable_keys)))
    return all.map(({ sends }) => sends.map((send) => ({ ...send, ...NO_REQUEST_FIELDS })));
  const group = partition.group(target.group_id);
  const ids = all.flatMap(({ id, sends }) => (sends.length > 0 ? id : []));
  const senders = await readSenders(reader, partition, group, new Set(ids));
  const level = context.options.log.featureLevel(context.paxosGroupOf(target));
  return all.map(({ id, sends }) =>
    sends.map((send, index) => {
      const sender = senders.get(id);
      const message = decode('QueueMessage', send.record);
      if (sender !== undefined) {
        const { root, continuations } = sender;
        const to = { cluster_id: partition.queue.cluster_id, name: send.queue };
        const place = { cause, continuations, index };
        message.work_id = followUpId(to, { root, group: group.entry.name }, place, contentOf(message));
      }
      message.spawns_by_content = sender?.is_old_run === false;
      message.may_have_run = partition.mayHaveRun(id);
      return withInheritance(send, message, sender, level);
    }),
  );
}

/** Reads those of some messages that the partition still has. */
async function readSenders(
  reader: RecordReader,
  partition: Partition,
  group: LeaseGroup,
  ids: ReadonlySet<number>,
): Promise<Map<number, Sender>> {
  const refs: MessageRef[] = [];
  // The group's state may change while the records are read.
  const states = new Map<number, Pick<Sender, 'continuations' | 'is_old_run'> & { readonly renewal: number }>();
  for (const id of ids) {
    // The ack of an aborted message may come after its lease has ended.
    const ref = group.unsettled.get(id)?.ref ?? partition.copiesOf(id)[0];
    if (ref === undefined) continue;
    const journals = workflowsOf(group)?.journals;
    const journal = journals?.get(group, id);
    const continuations = (journal && journals?.continuationsOf(journal)) ?? 0;
    const is_old_run = isRunFromBeforeRaise(partition, group, id);
    states.set(id, { continuations, is_old_run, renewal: renewalOf(group, id) });
    refs.push(ref);
  }
  const senders = new Map<number, Sender>();
  while (refs.length > 0) {
    const part = refs.splice(0, firstRefs(refs, refs.length, BATCH_BYTES_MAX).length);
    const found = await pickFromRecords(await reader.read(partition.queue_id, part), (record, at) => {
      const id = part[at]?.id ?? 0;
      const { continuations = 0, is_old_run = false, renewal = 0 } = states.get(id) ?? {};
      const { tenant, priority, spawns_by_index } = record;
      const root = rootOf(partition, id, record, renewal);
      return { id, root, continuations, is_old_run: is_old_run || spawns_by_index, tenant, priority };
    });
    for (const sender of found) senders.set(sender.id, sender);
  }
  return senders;
}
