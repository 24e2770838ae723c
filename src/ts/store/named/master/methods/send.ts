/** The Send method: validates messages, and prepares everything that the replicas need to store them. */

import { DedupMode, isDedupMode } from '../../../../common/message_fields.js';
import { mapInTurns } from '../../../../common/turn_budget.js';
import { DELAY_MS_MAX } from '../../../../protocol/limits.js';
import {
  encode,
  type Init,
  type MessageParent,
  type QueueMessage,
  type QueueTarget,
  type SendCommand,
  type SendRequest,
  type SendResponse,
  type SentMessage,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger, hasReason, QueueError } from '../../../../protocol/queues/errors.js';
import { checkBatch, checkKey, DEFAULT_PRIORITY } from '../../../../protocol/queues/limits.js';
import { hasManyHeaders } from '../../../../protocol/queues/many_headers.js';
import { checkMessage, forwardedCopy, newestFeatureOf, storedCopy } from '../../../../protocol/queues/message.js';
import { RetCode } from '../../../../protocol/ret_code.js';
import { refusal } from '../../../../replica/leadership/mastership.js';
import { type QueueContext, RefusalError, targetOf } from '../../context.js';
import { checkSend } from '../../replicated/leases/append.js';
import { digestOf, digestText } from '../../replicated/leases/digests.js';
import { laneOf, scopedKeyHash, tenantHash } from '../../replicated/leases/lanes/lane.js';
import type { Partition } from '../../replicated/leases/partition.js';
import { freedBy } from '../../replicated/leases/replacements.js';
import type { ShareBalancer } from '../shares/balancer.js';
import { plainWork, workOf } from './send_throttle.js';
import { checkDurableSource } from './source_methods.js';
import type { Watches } from './watches.js';

const NO_DIGEST = new Uint8Array(0);
const TOO_LATE = `deliver_at_ms must be at most ${DELAY_MS_MAX} ms ahead`;

/** Returns the handler of Send requests. */
export function sendMethod(
  context: QueueContext,
  watches: Watches,
  shares: ShareBalancer,
): (target: QueueTarget, request: SendRequest) => Promise<SendResponse> {
  return (target, request) => {
    const work = workOf(request.messages, context.find(target)?.groups.size ?? 0);
    return context.throttle.run(target.queue_uid, work, () => send(context, watches, shares, target, request));
  };
}

async function send(
  context: QueueContext,
  watches: Watches,
  shares: ShareBalancer,
  target: QueueTarget,
  request: SendRequest,
): Promise<SendResponse> {
  const { messages, producer_id, sequences, settled_below, source, durable_source, waiting_source } = request;
  checkSequences(request);
  const has_many_headers = hasManyHeaders(request);
  // A forwarded dead letter may be an item of a pub, which can exceed the limits of named queues.
  const limited = source === '' ? messages : [];
  const sizes = has_many_headers ? await mapInTurns(limited, checkMessage) : limited.map(checkMessage);
  const bytes = sizes.reduce((sum, size) => sum + size, 0);
  checkBatch(messages.length, bytes);
  let partition = context.partition(target);
  if (partition.queue.pub_id !== 0) throw new QueueError('defined_in_files', 'send to a pub with the Add method');
  if (durable_source !== undefined) context.checkFeature(context.paxosGroupOf(target), 'sources');
  else if (waiting_source !== '') context.checkFeature(context.paxosGroupOf(target), 'follow_ups');
  if (messages.length === 0 && durable_source === undefined) return { ids: [], duplicates: [] };
  const { wall_ms } = context.now(context.paxosGroupOf(target));
  const prepareAt = (message: QueueMessage, index: number): SentMessage => {
    const sequence = sequences[index] ?? 0;
    if (message.parent !== undefined) checkChild(context, partition, message.parent, waiting_source);
    if (source === '') return prepareNew(partition, message, sequence, wall_ms);
    return prepare(partition, forwardedCopy(message, message.origin, wall_ms), sequence);
  };
  const prepared = has_many_headers ? await mapInTurns(messages, prepareAt) : messages.map(prepareAt);
  // The partition may have moved, or been deleted, during the pauses.
  if (has_many_headers) partition = context.partition(target);
  const feature = newestFeatureOf(messages);
  if (feature !== undefined) context.checkFeature(context.paxosGroupOf(target), feature);
  const is_awaited = waiting_source !== '' && (request.is_awaited || endsMutualWait(partition, request));
  if (is_awaited) context.checkFeature(context.paxosGroupOf(target), 'workflows');
  const has_shares = producer_id !== 0n && context.hasFeature(context.paxosGroupOf(target), 'producer_shares');
  const attempt = has_shares ? { age_ms: request.age_ms } : undefined;
  const command = {
    messages: prepared,
    producer_id,
    settled_below,
    source: source || waiting_source,
    copied_through: 0,
    attempt,
    durable_source,
    schedule: undefined,
    returned: undefined,
    is_awaited,
  };
  try {
    const onProposed = (): void => {
      const due = prepared.reduce((count, { due_ms }) => count + Number(due_ms === 0), 0);
      if (due > 0) watches.sendProposed(partition, due);
    };
    return await proposeSend(context, partition, command, onProposed);
  } catch (error) {
    if (command.source === '' && hasReason(error, 'queue_full'))
      checkFitsEmptyQueue(partition, prepared, shares.canBalance(partition));
    return shares.retryWithRoom(partition, error, () => proposeSend(context, context.partition(target), command));
  }
}

/** Two full queues whose workflows have children in each other must take those children, or neither would drain. */
function endsMutualWait({ control }: Partition, { has_children, waiting_source }: SendRequest): boolean {
  if (!has_children || control?.workflows?.needs_children !== true) return false;
  return [...control.workflows.spawned.targets.values()].some((to) => waiting_source.startsWith(`${to.queue_uid}/`));
}

function checkChild(context: QueueContext, partition: Partition, parent: MessageParent, waiting_source: string): void {
  checkArgument(
    waiting_source === `${parent.queue_uid}/${parent.partition}/0`,
    'the store sets the parent of a message',
  );
  context.checkFeature(context.paxosGroupOf(partition), 'workflows');
  // A child whose group is missing counts as lost, so it must wait for a group that is still being created.
  if (parent.child_group_id > partition.queue.last_group_id) partition.group(parent.child_group_id);
}

/** Turns a message into the part of a send command that stores it without delay or deduplication. */
export function prepare({ queue }: Partition, message: Init<QueueMessage>, sequence: number): SentMessage {
  const { key = '', tenant = '', priority = DEFAULT_PRIORITY } = message;
  const key_hash = scopedKeyHash(key, tenant, queue.nonce);
  const lane = laneOf(tenantHash(tenant, queue.nonce), priority);
  return {
    record: encode('QueueMessage', message),
    key_hash,
    due_ms: 0,
    dedup_digest: NO_DIGEST,
    sequence,
    lane,
    dedup_mode: DedupMode.window,
    max_delay_ms: -1,
    retry: undefined,
    schedule: '',
    parent: undefined,
  };
}

/** The digest by which a partition knows a `dedup_id`. */
export function dedupDigest(
  { settings }: Partition,
  { dedup_id, key, tenant }: Pick<QueueMessage, 'dedup_id' | 'key' | 'tenant'>,
): Uint8Array {
  // A tenant's messages are all in one partition. The prefix keeps its ids apart from those of a key with its name.
  if (tenant !== '') return digestOf(`t${tenant.length}:${tenant}${dedup_id}`);
  // With several partitions, equal ids with different keys may be in different partitions, so they never match.
  const scope = settings.partitions === 1 ? '' : key;
  return digestOf(`${scope.length}:${scope}${dedup_id}`);
}

/** Replicates a send, unless the partition or the store has no capacity for it. */
export function proposeSend(
  context: QueueContext,
  partition: Partition,
  command: SendCommand,
  onProposed?: () => void,
): Promise<SendResponse> {
  if (command.copied_through === 0) return proposeNow(context, partition, command, onProposed);
  // The copies of a pub's items come from no request, so they have not waited for their turn yet.
  const work = plainWork(command.messages.length, partition.groups.size);
  return context.throttle.run(partition.queue.queue_uid, work, () =>
    proposeNow(context, partition, command, onProposed),
  );
}

async function proposeNow(
  context: QueueContext,
  partition: Partition,
  command: SendCommand,
  onProposed?: () => void,
): Promise<SendResponse> {
  const { gate, view, hasSpace, log } = context.options;
  const paxos_group = context.paxosGroupOf(partition);
  // The replicas check again. This check keeps the bodies of refused sends out of the log.
  const { wall_ms } = context.now(paxos_group);
  const originals = checkSend(context.state(paxos_group), partition, command, wall_ms, log.featureLevel(paxos_group));
  if (!hasSpace(paxos_group)) throw new QueueError('store_full', 'the disks of the store are full: free some space');
  if (gate.isStuck(paxos_group, view().propose_wait_threshold_ms)) {
    throw new RefusalError(refusal(RetCode.PROPOSE_FAST_REJECT));
  }
  // A repeated send must learn that its messages are stored, also if the queue has become full since.
  const held_bytes =
    originals.includes(undefined) && !onlyReplaces(partition, command, originals, wall_ms)
      ? context.memory.beginSend(partition, command)
      : 0;
  const proposal = gate.begin(paxos_group);
  try {
    const stored = context.apply(targetOf(partition), 'send', command);
    onProposed?.();
    return await stored;
  } finally {
    gate.end(paxos_group, proposal);
    context.memory.endSend(partition, held_bytes);
  }
}

/** Whether each new message takes the place of another, which becomes history. Such a send needs no further memory. */
function onlyReplaces(
  partition: Partition,
  { messages }: SendCommand,
  originals: readonly unknown[],
  wall_ms: number,
): boolean {
  if (messages[originals.indexOf(undefined)]?.dedup_mode !== DedupMode.replace) return false;
  return (
    freedBy(partition, messages, originals, wall_ms).count === originals.filter((each) => each === undefined).length
  );
}

/** `queue_full` invites a retry, which could never succeed for such a message. */
function checkFitsEmptyQueue(
  { queue, settings }: Partition,
  messages: readonly SentMessage[],
  can_balance: boolean,
): void {
  const share = can_balance ? settings.max_bytes : Math.floor(settings.max_bytes / settings.partitions);
  if (settings.max_bytes === 0 || messages.every(({ record }) => record.length <= share)) return;
  const problem = `a message exceeds the ${share} bytes that a partition of queue "${queue.name}" may hold`;
  throw new QueueError('message_too_large', `${problem}: raise max_bytes`);
}

/** Like `prepare`, with the message's delay, `dedup_id` and retry settings. */
export function prepareNew(
  partition: Partition,
  message: QueueMessage,
  sequence: number,
  wall_ms: number,
): SentMessage {
  const { dedup_id, dedup_mode, deliver_at_ms } = message;
  const { settings } = partition;
  checkArgument(deliver_at_ms <= wall_ms + DELAY_MS_MAX, TOO_LATE);
  const prepared = prepare(partition, storedCopy(message, wall_ms), sequence);
  const delay_ms = message.delay_ms < 0 ? settings.delay_ms : message.delay_ms;
  prepared.due_ms = deliver_at_ms || (delay_ms === 0 ? 0 : wall_ms + delay_ms);
  if (dedup_id !== '')
    prepared.dedup_digest = formerDigest(partition, message, wall_ms) ?? dedupDigest(partition, message);
  if (isDedupMode(dedup_mode)) prepared.dedup_mode = DedupMode[dedup_mode];
  prepared.max_delay_ms = message.max_delay_ms;
  prepared.retry = message.retry;
  if (message.parent !== undefined)
    prepared.parent = { ...message.parent, group: '', id: '', blocked_keys: [], ancestor_queues: [] };
  if (message.origin !== undefined && partition.has_lanes) {
    checkKey('schedule', message.origin.schedule);
    prepared.schedule = message.origin.schedule;
  }
  return prepared;
}

/** The digest of a message's `former_dedup_id`, if the partition still remembers a message with that id. */
function formerDigest(partition: Partition, message: QueueMessage, wall_ms: number): Uint8Array | undefined {
  const { former_dedup_id: dedup_id, key, tenant } = message;
  if (dedup_id === '') return undefined;
  const digest = dedupDigest(partition, { dedup_id, key, tenant });
  const original = partition.dedup.find(digestText(digest), wall_ms - partition.settings.dedup_window_ms);
  return original === undefined ? undefined : digest;
}

function checkSequences(request: SendRequest): void {
  const { messages, producer_id, sequences, settled_below, source, durable_source, waiting_source } = request;
  checkKey('source', source || waiting_source);
  const senders = [producer_id, source, durable_source, waiting_source].filter(Boolean).length;
  checkArgument(senders <= 1, 'set either producer_id or source, not both');
  if (durable_source !== undefined) checkDurableSource(durable_source, sequences);
  const expected = senders === 0 ? 0 : messages.length;
  checkArgument(sequences.length === expected, `the request needs ${expected} sequence numbers`);
  checkInteger('settled_below', settled_below, 0, sequences[0]);
  let previous = 0;
  for (const sequence of sequences) {
    checkInteger('each sequence number', sequence, previous + 1, Number.MAX_SAFE_INTEGER - 1);
    previous = sequence;
  }
}
