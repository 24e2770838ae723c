/** The master's side of waiting sends: it proposes the acks that bring them, and lists and drops them for operators. */

import {
  decode,
  type ForwardedMessage,
  type Init,
  type ListSendsRequest,
  type ListSendsResponse,
  type QueueTarget,
  type RefusedAck,
  type Settlement,
  type SettleRequest,
  type SettleResponse,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../../../protocol/queues/errors.js';
import {
  ACK_SENDS_MAX,
  BATCH_MESSAGES_MAX,
  checkBatch,
  DELAY_MS_MAX,
  PARTITIONS_MAX,
} from '../../../../protocol/queues/limits.js';
import { checkMessage } from '../../../../protocol/queues/message.js';
import { SettleAction } from '../../../../protocol/queues/methods.js';
import { checkName } from '../../../../protocol/queues/settings.js';
import { prepareFollowUps } from '../../../delivery/forwarding/follow_ups.js';
import type { Forwarder } from '../../../delivery/forwarding/forwarder.js';
import { admitInPartition } from '../../../host/changes/change_admission.js';
import { countOf } from '../../../host/changes/records.js';
import type { QueueContext } from '../../../host/context.js';
import type { Handlers } from '../../../host/handlers.js';
import type { RecordReader } from '../../../host/record_reader.js';
import { awaitsLateAck } from '../../../queue/settle.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { followsRefusedAck, needsRefusalMark, sendsOfEachAck, takesLimitedSlot } from '../state/ack_with_sends.js';
import type { TargetSends } from '../state/waiting_sends.js';
import { waitingSendsOf } from '../state/waiting_sends.js';

/** The size of the largest valid message as a record, with room to spare. A larger record is not decoded. */
const RECORD_BYTES_MAX = 1_200 * 1024;

/** A partition accepts acks with messages while it has fewer waiting sends than this, however full its queue is. */
const DRAINING_SENDS_MAX = 100;

/** The names of the operators' methods of this file. */
export type WaitingSendMethod = 'ListWaitingSends' | 'DropWaitingSends';

/** Replicates a checked settlement together with the messages of its request. */
export async function proposeAckWithSends(
  context: QueueContext,
  reader: RecordReader,
  target: QueueTarget,
  settlement: Init<Settlement>,
  request: Pick<SettleRequest, 'send_counts' | 'sends' | 'refused_by_client'>,
): Promise<Init<SettleResponse>> {
  const { action, ids = [], leases = [] } = settlement;
  const paxos_group = context.paxosGroupOf(target);
  checkArgument(action === SettleAction.ACK, 'only an ack can send messages');
  checkSends(request, ids.length, context.now(paxos_group).wall_ms);
  checkBatch(request.refused_by_client.length);
  const follow_ups = sendsOfEachAck(request).map((each, at) => ({ id: ids[at] ?? 0, sends: each }));
  const sends = await prepareFollowUps(context, reader, target, 'ack', follow_ups);
  const partition = context.partition(target);
  const group = partition.group(target.group_id);
  const { unsettled } = group;
  const has_space = context.options.hasSpace(paxos_group) && context.hasStateSpace(paxos_group);
  // A queue that has used up its memory must still be able to drain, although all of its acks may have messages.
  const has_memory = waitingSendsOf(partition).count < DRAINING_SENDS_MAX || context.memory.hasRoom(partition);
  const isOpen = (index: number): boolean =>
    unsettled.get(ids[index] ?? 0)?.lease === leases[index] || awaitsLateAck(group, leases[index] ?? 0);
  // The replicas check again. This check keeps the bodies of refused and repeated acks out of the log.
  const left_out = [...sends.keys()].filter((index) => {
    const messages = sends[index] ?? [];
    return (
      messages.length > 0 && !(isOpen(index) && has_space && has_memory && waitingSendsOf(partition).hasRoom(messages))
    );
  });
  if (has_space && has_memory && left_out.some(isOpen)) context.queue_limits.refused(target.queue_uid, 'waiting_sends');
  const needsMark = (ack: RefusedAck): boolean => needsRefusalMark(group, ack);
  const refused_by_client = request.refused_by_client.filter(needsMark);
  const freesSlot = (id: number): boolean => takesLimitedSlot(group, unsettled.get(id));
  const changesNothing = (index: number): boolean =>
    isOpen(index) && !needsMark({ id: ids[index] ?? 0, lease: leases[index] ?? 0 }) && !freesSlot(ids[index] ?? 0);
  if (refused_by_client.length === 0 && left_out.length === ids.length && left_out.every(changesNothing)) {
    return { applied: ids.map(() => false), refused: left_out, is_store_full: !has_space };
  }
  for (const index of left_out) sends[index] = [];
  const send_counts = sends.map(({ length }) => length);
  const command = { settlement, send_counts, sends: sends.flat(), refused: left_out, refused_by_client };
  const outcomes = await context.apply(target, 'ack_with_sends', command);
  const out_of_order = outcomes.refused.filter((index) => {
    const delivery = group.unsettled.get(ids[index] ?? 0);
    return delivery !== undefined && followsRefusedAck(delivery);
  });
  return { is_store_full: !has_space, out_of_order, ...outcomes };
}

/** Builds the handlers of the operators' methods. */
export function waitingSendMethods(
  context: QueueContext,
  reader: RecordReader,
  forwarder: Forwarder,
): Pick<Handlers, WaitingSendMethod> {
  return {
    ListWaitingSends: (target, request) => listSends(context, reader, forwarder, target, request),
    async DropWaitingSends(target, { all, queue, numbers, change }) {
      checkBatch(numbers.length);
      checkArgument(!all || numbers.length === 0, 'set either numbers or all, not both');
      for (const number of numbers) checkInteger('each number', number, 1);
      if (queue !== '') checkName('queue', queue);
      const partition = context.partition(target);
      const name = `drop sends ${partition.queue.name} ${partition.index}`;
      const { earlier, record } = admitInPartition(context, partition, { stamp: change, name });
      if (earlier !== undefined) return { count: countOf(earlier) };
      return { count: await context.apply(target, 'drop_sends', { all, queue, numbers, change: record }) };
    },
  };
}

/** Pages are in the order of the sends' numbers. */
async function listSends(
  context: QueueContext,
  reader: RecordReader,
  forwarder: Forwarder,
  target: QueueTarget,
  { queue, after, limit }: ListSendsRequest,
): Promise<Init<ListSendsResponse>> {
  checkInteger('limit', limit, 1, BATCH_MESSAGES_MAX);
  checkInteger('after', after, 0);
  const partition = context.partition(target);
  const found: { readonly ref: MessageRef; readonly to: TargetSends }[] = [];
  for (const to of waitingSendsOf(partition).targets()) {
    if (queue !== '' && to.queue !== queue) continue;
    let taken = 0;
    for (const ref of to.refs.from(after + 1)) {
      found.push({ ref, to });
      taken += 1;
      if (taken > limit) break;
    }
  }
  found.sort((one, other) => one.ref.position - other.ref.position);
  let bytes = 0;
  const page = found.slice(0, limit).filter(({ ref }, at) => {
    bytes += ref.length;
    return at === 0 || bytes <= context.limits.page_bytes_max;
  });
  const records = await reader.read(
    target.queue_id,
    page.map(({ ref }) => ref),
  );
  const sends = page.map(({ ref, to }, at) => {
    const reason = forwarder.failureOf(to);
    return { number: ref.position, queue: to.queue, since_ms: ref.time_ms, reason, record: records[at] };
  });
  return { sends, next: page.length < found.length ? page.at(-1)?.ref.position : 0 };
}

/** A message that its target would always refuse must never wait, because it would block the later ones. */
function checkSends(request: Pick<SettleRequest, 'send_counts' | 'sends'>, acks: number, wall_ms: number): void {
  const { send_counts, sends } = request;
  checkArgument(send_counts.length === acks, 'the request needs one count of sends for each id');
  for (const count of send_counts) checkInteger('each count of sends', count, 0, ACK_SENDS_MAX);
  const total = send_counts.reduce((sum, count) => sum + count, 0);
  checkArgument(total === sends.length, `the request needs ${total} sends`);
  let bytes = 0;
  for (const message of sends) {
    bytes += checkWaitingSend(message, wall_ms);
    checkBatch(acks, bytes);
  }
}

/** Checks a message that is to wait for another partition, and returns its size. Throws QueueError. */
export function checkWaitingSend(send: ForwardedMessage, wall_ms: number): number {
  const { queue_uid, queue, partition, partition_count, record } = send;
  checkName('queue', queue);
  checkInteger('queue_uid', queue_uid, 1);
  checkInteger('partition', partition, 0, PARTITIONS_MAX - 1);
  checkInteger('partition_count', partition_count, 0, PARTITIONS_MAX);
  checkInteger('the size of a record', record.length, 1, RECORD_BYTES_MAX);
  const message = decode('QueueMessage', record);
  checkInteger('deliver_at_ms', message.deliver_at_ms, 0, wall_ms + DELAY_MS_MAX);
  checkArgument(message.parent === undefined, 'the store sets the parent of a message');
  return checkMessage(message);
}
