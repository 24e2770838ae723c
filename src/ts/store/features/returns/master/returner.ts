/** The master's part of the way back from a dead-letter queue. ../state/returns.ts has the rest. */

import { mapInTurns } from '../../../../common/throttling/turn_budget.js';
import type {
  Init,
  MessageOrigin,
  QueueMessage,
  QueueTarget,
  ReturnedMessages,
  ReturnRequest,
  ScanResponse,
  SendRequest,
  SentMessage,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../../protocol/queues/errors.js';
import { parseMessageId } from '../../../../protocol/queues/ids.js';
import { BATCH_BYTES_MAX, checkBatch, checkKey } from '../../../../protocol/queues/limits.js';
import { hasManyHeaders, pickFromRecords } from '../../../../protocol/queues/many_headers.js';
import { forwardedCopy } from '../../../../protocol/queues/message.js';
import { checkRenewable } from '../../../../protocol/queues/new_keys.js';
import { previousOrigin } from '../../../../protocol/queues/origins.js';
import { firstRefs } from '../../../delivery/forwarding/backlog.js';
import type { Forwarder } from '../../../delivery/forwarding/forwarder.js';
import { optionalHash } from '../../../delivery/names.js';
import { dedupDigest, NO_CONFLICT_REASON, prepare, proposeSend } from '../../../delivery/send.js';
import { workOf } from '../../../delivery/send_throttle.js';
import type { QueueContext } from '../../../host/context.js';
import type { StoredSend } from '../../../host/partitions/append.js';
import type { Partition } from '../../../queue/partition.js';
import { renewalFor } from '../../identities/master/new_keys.js';
import { indexedIdOf } from '../../outbox/master/outbox_rows.js';
import { checkFilters, findMatches, openLists, type Readers } from '../../results/master/matches.js';
import { type Scan, type Selection, takeStep } from '../../results/master/scan.js';
import { returnableRef } from '../state/returns.js';

/** Handles a ReturnMessages request on a partition of a dead-letter queue. It answers once the messages have arrived. */
export async function returnMessages(
  context: QueueContext,
  readers: Readers,
  forwarder: Forwarder,
  target: QueueTarget,
  request: ReturnRequest,
): Promise<Init<ScanResponse>> {
  const { own_ids, progress, change, dry_run } = request;
  checkFilters(request);
  checkArgument(own_ids.length === 0 || request.contains === '', 'own_ids cannot be combined with contains');
  const search =
    own_ids.length > 0 ? selectOwn(context, target, own_ids) : searchOrigins(context, readers, target, request);
  const source_partition = context.partition(target);
  const response = await takeStep(context, target, { name: 'return', progress, change, dry_run, search });
  if (dry_run) return response;
  await forwarder.returnAll(source_partition).catch((error: unknown) => {
    throw error instanceof QueueError ? new QueueError('unavailable', error.message, true) : error;
  });
  return response;
}

/** Selects messages by their ids in the dead-letter queue, all in one step. */
function selectOwn(context: QueueContext, target: QueueTarget, take: readonly number[]): Scan['search'] {
  checkBatch(take.length);
  for (const id of take) checkInteger('each id', id, 1);
  return async (partition, _from, before) => ({
    next: before,
    count: () => countReturnable(context, partition, take),
    apply: (change) => context.apply(target, 'returns', { take, change }),
  });
}

/** Selects messages by where and why they have failed. */
function searchOrigins(
  context: QueueContext,
  readers: Readers,
  target: QueueTarget,
  request: ReturnRequest,
): Scan['search'] {
  const { origin: queue, groups, reason } = request;
  checkArgument(queue !== undefined, 'the request needs the queue that the messages came from');
  checkBatch(request.ids.length);
  const from_step_hash = optionalHash('from_step', request.from_step);
  const renewal = renewalFor(request);
  const ids = new Set(request.ids.map((id) => id.toLowerCase()));
  const matches = (origin: MessageOrigin | undefined): boolean =>
    origin !== undefined &&
    parseMessageId(queue, origin.id) !== null &&
    groups.includes(origin.group) &&
    (ids.size === 0 || ids.has(origin.id)) &&
    origin.reason.includes(reason);
  return async (partition, from, before) => {
    const all_groups = [...partition.groups.values()];
    const lists = [...openLists(partition, all_groups, from), ...all_groups.map(({ dead }) => dead.from(from))];
    const count_max = context.limits.returned_messages_max;
    const [candidates, end] = await findMatches(context, readers, partition, request, { lists, before, count_max });
    const refs = firstRefs(candidates, count_max, BATCH_BYTES_MAX);
    const origins = await pickFromRecords(await readers.reader.read(target.queue_id, refs), ({ origin }) => origin);
    const take = refs.flatMap(({ id }, at) => (matches(origins[at]) ? id : []));
    return {
      next: candidates[refs.length]?.position ?? end,
      count: () => countReturnable(context, partition, take),
      apply: (change) => context.apply(target, 'returns', { take, from_step_hash, renewal, change }),
    };
  };
}

function countReturnable(
  context: QueueContext,
  partition: Partition,
  ids: readonly number[],
): ReturnType<Selection['count']> {
  const now = context.now(context.paxosGroupOf(partition));
  return { count: [...new Set(ids)].filter((id) => returnableRef(partition, id, now)).length, left_out: 0 };
}

/** Handles a Send request with `is_return`, on the master of the partition that the messages came from. */
export function sendReturned(context: QueueContext, target: QueueTarget, request: SendRequest): Promise<StoredSend> {
  // Each message enters only the group in which it failed.
  const work = workOf(request.messages, 1);
  return context.throttle.run(target.queue_uid, work, () => proposeReturned(context, target, request));
}

async function proposeReturned(context: QueueContext, target: QueueTarget, request: SendRequest): Promise<StoredSend> {
  const { source, sequences, from_step_hashes, renewals } = request;
  checkKey('source', source);
  checkBatch(sequences.length);
  checkArgument(source !== '' && sequences.length === request.messages.length, 'each message needs a sequence number');
  const partition = context.partition(target);
  // The partition's entry lists only the first of its partitions, but an id may name any of them.
  const queue = { ...partition.queue, partitions: new Array(partition.index + 1) };
  const earlier_renewals = earlierRenewalsOf(context, target, request);
  const returned: ReturnedMessages = { ids: [], group_ids: [], from_step_hashes, renewals, earlier_renewals };
  checkArgument(
    [0, sequences.length].includes(from_step_hashes.length),
    'the request needs no steps, or one for each message',
  );
  for (const hash of from_step_hashes) checkInteger('the hash of each step', hash, 0);
  const prepareAt = (message: QueueMessage, at: number): SentMessage => {
    const { origin } = message;
    const sequence = sequences[at] ?? 0;
    checkInteger('each sequence number', sequence, (sequences[at - 1] ?? 0) + 1);
    const address = parseMessageId(queue, origin?.id ?? '');
    checkArgument(origin !== undefined && address?.index === partition.index, 'a message is not from this partition');
    const group = queue.groups.find(({ name }) => name === origin.group);
    // The sender looks the group up again, and keeps the message if the group has been deleted.
    if (group === undefined) throw new QueueError('unavailable', `the partition has no group "${origin.group}"`);
    returned.ids.push(address.id);
    returned.group_ids.push(group.group_id);
    const copy = forwardedCopy(message, undefined, origin.sent_at_ms, origin.dedup_id || undefined);
    Object.assign(copy, { origin: previousOrigin(origin), parent: origin.parent });
    if (partition.settings.stable_keys) {
      const { has_stable_key, work_id, spawns_by_index } = origin;
      Object.assign(copy, { has_stable_key, work_id, spawns_by_index, returned_copy: message.work_id });
    }
    const prepared = prepare(partition, copy, sequence);
    prepared.retry = origin.retry;
    prepared.content_hash = origin.content_hash;
    if (message.outbox_tag !== 0) prepared.outbox_id = indexedIdOf(partition, message);
    if (origin.dedup_id !== '')
      prepared.dedup_digest = dedupDigest(partition, { ...message, dedup_id: origin.dedup_id });
    return prepared;
  };
  const list = request.messages;
  const messages = hasManyHeaders(request) ? await mapInTurns(list, prepareAt) : list.map(prepareAt);
  const unused = { attempt: undefined, durable_source: undefined, schedule: undefined, is_awaited: false };
  return proposeSend(context, context.partition(target), {
    ...unused,
    messages,
    producer_id: 0n,
    settled_below: 0,
    source,
    copied_through: 0,
    returned,
    conflict_reason: NO_CONFLICT_REASON,
  });
}

/** Checks the renewals of a request with `is_return`, and lists those that its messages had when they failed. */
function earlierRenewalsOf(context: QueueContext, target: QueueTarget, { messages, renewals }: SendRequest): number[] {
  const earlier = messages.map(({ origin }) => origin?.renewal ?? 0);
  if (renewals.length === 0 && !earlier.some(Boolean)) return [];
  checkArgument(
    [0, messages.length].includes(renewals.length),
    'the request needs no renewals, or one for each message',
  );
  for (const renewal of [...renewals, ...earlier]) checkInteger('each renewal', renewal, 0);
  checkRenewable(context.partition(target).queue);
  return earlier;
}
