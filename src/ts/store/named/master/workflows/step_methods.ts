/** Handles the requests that write to a journal. */
import {
  decode,
  encode,
  type Init,
  type QueueMessage,
  type QueueTarget,
  type SignalRequest,
  type StepCommand,
  type StepRequest,
  type StepResponse,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../../protocol/queues/errors.js';
import { formatMessageId } from '../../../../protocol/queues/ids.js';
import { checkBatch, DELAY_MS_MAX } from '../../../../protocol/queues/limits.js';
import { checkEntry, STEP_KINDS, StepKind } from '../../../../protocol/queues/workflows.js';
import type { QueueContext } from '../../context.js';
import type { RecordReader } from '../../record_reader.js';
import { countOf } from '../../replicated/changes/records.js';
import { digestOf } from '../../replicated/leases/digests.js';
import type { MessageRef } from '../../replicated/leases/message_ref.js';
import { checkNotReplaced } from '../../replicated/leases/replacements.js';
import { statusesOf } from '../../replicated/leases/status.js';
import { checkSignal, checkStep, endsWait, type StepResult } from '../../replicated/workflows/apply.js';
import { admitInPartition, recordingRefusal } from '../change_admission.js';
import { checkWaitingSend } from '../forwarding/waiting_send_methods.js';
import { messageNotFound } from '../results/reports.js';
import { idOfRequest } from '../results/status_methods.js';
import { computedValue, readEntries } from './journal_reader.js';

/** A child carries this many of the keys, and of the queues, of its nearest ancestors. */
const ANCESTORS_MAX = 64;

/** Handles a RecordStep request, with at most one command. */
export async function recordStep(
  context: QueueContext,
  reader: RecordReader,
  target: QueueTarget,
  request: StepRequest,
): Promise<Init<StepResponse>> {
  const { id, lease, kind, name, value, timeout_ms, first_index, done, sends } = request;
  for (const number of [id, lease]) checkInteger('the id and the lease number', number, 1);
  checkInteger('kind', kind, 0, STEP_KINDS.length - 1);
  checkInteger('timeout_ms', timeout_ms, kind === StepKind.sleep ? 0 : -1, DELAY_MS_MAX);
  checkEntry(name, value);
  checkArgument(value === '' || kind === StepKind.run, 'a wait or a spawn has no value');
  checkArgument(sends.length === 0 || kind === StepKind.spawn, 'a step with messages must be a spawn');
  checkBatch(sends.length);
  const partition = context.partition(target);
  context.checkFeature(context.paxosGroupOf(target), 'workflows');
  const record = encode('JournalEntry', { name, value });
  const name_hash = hashOf(name);
  const command = { id, lease, kind, name_hash, record, timeout_ms, first_index, done, sends, is_recursive: false };
  // The replicas check again. This check keeps refused and repeated steps out of the log.
  const step = checkStep(partition, partition.group(target.group_id), command);
  context.unconfirmed.confirm(target, [lease]);
  let result: StepResult;
  if ('result' in step) result = step.result;
  else {
    if (step.sends.length > 0 || step.earlier === undefined) context.memory.checkRoomForStep(partition);
    if (sends.length > 0) Object.assign(command, await withParent(context, reader, target, request, step.delivery.ref));
    result = await context.apply(target, 'step', command);
  }
  if (result === null) return { suspended: true };
  const { entry, is_new } = result;
  const known = computedValue(entry) ?? (is_new && kind !== StepKind.signal ? value : undefined);
  return { value: known ?? (await readEntries(reader, target.queue_id, [[entry]]))[0]?.[0]?.value };
}

/** Handles a SignalMessage request. Resolves to the number of groups that did not have the signal. */
export async function signalMessage(
  context: QueueContext,
  target: QueueTarget,
  request: SignalRequest,
): Promise<number> {
  const { name, value, change: stamp } = request;
  checkEntry(name, value);
  const partition = context.partition(target);
  const paxos_group = context.paxosGroupOf(target);
  context.checkFeature(paxos_group, 'workflows');
  // The record comes first, because a `dedup_id` may name another message by the time a repetition arrives.
  const step = `signal ${partition.queue.name} ${request.id} ${hashOf(request.dedup_id)} ${name}`;
  const { earlier, record: change } = admitInPartition(context, partition, { stamp, name: step, is_signal: true });
  if (earlier !== undefined) return countOf(earlier);
  return recordingRefusal(context, target, { stamp, is_signal: true, record: change }, () => {
    const id = idOfRequest(context, target, request);
    checkInteger('id', id, 1);
    if (statusesOf(partition, id, context.now(paxos_group)).length === 0) throw messageNotFound(partition);
    checkNotReplaced(partition, id);
    if (!partition.has_lanes) throw new QueueError('unavailable', 'the partition is being upgraded');
    const command = { id, name_hash: hashOf(name), record: encode('JournalEntry', { name, value }), change };
    if (checkSignal(partition, command).length > 0 && !endsWait(partition, command))
      context.memory.checkRoomForStep(partition);
    return context.apply(target, 'signal', command);
  });
}

/** Checks the children of a spawn, and names their parent in their records. */
async function withParent(
  context: QueueContext,
  reader: RecordReader,
  target: QueueTarget,
  { sends, child_group_id, shares_details }: StepRequest,
  ref: MessageRef,
): Promise<Pick<StepCommand, 'sends' | 'is_recursive'>> {
  const partition = context.partition(target);
  const { queue, index } = partition;
  const group = partition.group(target.group_id).entry;
  const { wall_ms } = context.now(context.paxosGroupOf(target));
  checkBatch(
    sends.length,
    sends.reduce((sum, each) => sum + checkWaitingSend(each, wall_ms), 0),
  );
  const [record = new Uint8Array(0)] = await reader.read(target.queue_id, [ref]);
  const own = decode('QueueMessage', record);
  const own_keys = own.key === '' ? [] : [blockedKey(queue.queue_uid, group.group_id, own)];
  const blocked_keys = [...(own.parent?.blocked_keys ?? []), ...own_keys].slice(-ANCESTORS_MAX);
  const ancestor_queues = [...new Set(own.parent?.ancestor_queues).add(queue.queue_uid)].slice(-ANCESTORS_MAX);
  // biome-ignore format: the fields share lines.
  const parent = {
    queue: queue.name, queue_uid: queue.queue_uid, partition: index, group: group.name,
    id: formatMessageId(queue, { index, id: ref.id }), child_group_id, shares_details, blocked_keys, ancestor_queues,
  };
  const children = sends.map((send, at) => {
    const child = decode('QueueMessage', send.record);
    // A duplicate would never be stored, and its parent would count it as lost.
    checkArgument(child.dedup_id === '', 'a child must not have a dedup_id', `messages[${at}].dedup_id`);
    if (child.key !== '' && blocked_keys.includes(blockedKey(send.queue_uid, child_group_id, child))) {
      const problem = `the key "${child.key}" would make this child wait for its parent or an earlier ancestor`;
      throw new QueueError('invalid_argument', `${problem}: use another key or queue`, false, `messages[${at}].key`);
    }
    child.parent = parent;
    return { ...send, record: encode('QueueMessage', child) };
  });
  return { sends: children, is_recursive: sends.every(({ queue_uid }) => ancestor_queues.includes(queue_uid)) };
}

function blockedKey(queue_uid: number, group_id: number, { tenant, key }: QueueMessage): number {
  return hashOf(`${queue_uid} ${group_id} ${tenant.length}:${tenant}${key}`);
}

/** A 53-bit hash. Two names in a journal of the largest size collide with a probability of 1 in 180 million. */
function hashOf(text: string): number {
  return Number(Buffer.from(digestOf(text)).readBigUInt64BE() >> 11n);
}
