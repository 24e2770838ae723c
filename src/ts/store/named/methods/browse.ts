/** The ListMessages and FindMessage methods, which show messages without leasing them. */
import type { Init, ListMessagesRequest, MessagesResponse, QueueTarget } from '../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../protocol/queues/errors.js';
import { BATCH_BYTES_MAX, BATCH_MESSAGES_MAX, checkKey } from '../../../protocol/queues/limits.js';
import { LISTED_STATES, type MessageState } from '../../../protocol/queues/methods.js';
import type { QueueContext } from '../context.js';
import { Delivery, DeliveryState } from '../leases/delivery.js';
import { keyHash } from '../leases/digests.js';
import type { LeaseGroup } from '../leases/lease_group.js';
import { type MessageRef, movedRef } from '../leases/message_ref.js';
import type { Partition } from '../leases/partition.js';
import type { RecordReader } from '../record_reader.js';

/** Maximum number of messages that one request examines in each table, so that a search by key stays short. */
const SCANNED_MAX = 200_000;
const LEASE_EXPIRED = 'the lease expired';

const STATE_OF_DELIVERY: Readonly<Record<DeliveryState, MessageState>> = {
  [DeliveryState.WAITING]: 'ready',
  [DeliveryState.IN_FLIGHT]: 'in_flight',
  [DeliveryState.BACKOFF]: 'delayed',
};

/** A message and its state in one group, or in none if the queue has no group. */
export interface Found {
  readonly ref: MessageRef;
  readonly state: MessageState;
  readonly group: LeaseGroup | undefined;
}

/** Handles a ListMessages request. Pages are in the order of the messages' positions. */
export async function listMessages(
  context: QueueContext,
  reader: RecordReader,
  target: QueueTarget,
  request: ListMessagesRequest,
): Promise<Init<MessagesResponse>> {
  const { after, limit, key } = request;
  const state = LISTED_STATES.find((each) => each === request.state);
  checkArgument(state !== undefined, `state must be one of ${LISTED_STATES.join(', ')}`);
  checkInteger('limit', limit, 1, BATCH_MESSAGES_MAX);
  checkInteger('after', after, 0);
  checkKey('key', key);
  const partition = context.partition(target);
  const group = target.group_id === 0 ? undefined : partition.group(target.group_id);
  const key_hash = keyHash(key, partition.queue.nonce);
  const matches: MessageRef[] = [];
  // The page is complete only up to the lowest position at which the scan of a table stopped.
  let end = Number.POSITIVE_INFINITY;
  for (const source of sourcesOf(partition, group, state, after + 1)) {
    let [scanned, matched] = [0, 0];
    for (const each of source) {
      if (matched === limit || scanned === SCANNED_MAX) {
        end = Math.min(end, each.position);
        break;
      }
      scanned += 1;
      if (each instanceof Delivery && STATE_OF_DELIVERY[each.state] !== state) continue;
      const ref = each instanceof Delivery ? each.ref : each;
      if (key_hash !== 0 && ref.key_hash !== key_hash) continue;
      matched += 1;
      matches.push(ref);
    }
  }
  const page: Found[] = [];
  let bytes = 0;
  for (const ref of matches.sort((one, other) => one.position - other.position)) {
    bytes += ref.length;
    if (page.length === limit || (page.length > 0 && bytes > BATCH_BYTES_MAX)) end = Math.min(end, ref.position);
    if (ref.position >= end) break;
    page.push({ ref, state, group });
  }
  const messages = await describe(reader, partition, page, page.length);
  return { messages, next: end === Number.POSITIVE_INFINITY ? 0 : end - 1 };
}

/** Handles a FindMessage request. The reply has the message's state in each group. */
export async function findMessage(
  context: QueueContext,
  reader: RecordReader,
  target: QueueTarget,
  id: number,
): Promise<Init<MessagesResponse>> {
  const partition = context.partition(target);
  const [delayed] = partition.delayed.table.withId(id);
  const shared = partition.messages.withId(id);
  const groups = partition.groups.size === 0 ? [undefined] : [...partition.groups.values()];
  const states = groups.map((group) => ({ group, ...stateIn(partition, group, id, delayed, shared) }));
  const any = shared[0] ?? states.find(({ ref }) => ref !== undefined)?.ref;
  if (any === undefined) throw messageNotFound(partition);
  const found = states.map(({ group, state, ref = movedRef(any, 0, 0) }) => ({ group, state, ref }));
  return { messages: await describe(reader, partition, found, 1) };
}

/** The error for an id that a partition does not have. */
export function messageNotFound({ queue }: Partition): QueueError {
  return new QueueError('message_not_found', `queue "${queue.name}" does not have this message, or no longer has it`);
}

function stateIn(
  partition: Partition,
  group: LeaseGroup | undefined,
  id: number,
  delayed: MessageRef | undefined,
  shared: readonly MessageRef[],
): { state: MessageState; ref?: MessageRef } {
  if (delayed !== undefined) return { state: 'delayed', ref: delayed };
  const delivery = group?.unsettled.get(id);
  if (delivery !== undefined) return { state: STATE_OF_DELIVERY[delivery.state], ref: delivery.ref };
  const [waiting] =
    group?.backlogWith(id, shared) ?? shared.filter(({ position }) => position >= partition.history_end);
  if (waiting !== undefined) return { state: 'ready', ref: waiting };
  const dead = group?.dead.withId(id).at(-1);
  return dead === undefined ? { state: 'settled' } : { state: 'dead', ref: dead };
}

/** The lists that may hold messages in a state, each in ascending order from a position on. */
function sourcesOf(
  partition: Partition,
  group: LeaseGroup | undefined,
  state: MessageState,
  from: number,
): Iterable<MessageRef | Delivery>[] {
  if (state === 'dead') return [group?.dead.from(from) ?? []];
  const unsettled = group?.unsettledFrom(from) ?? [];
  if (state === 'in_flight') return [unsettled];
  if (state === 'delayed') return [unsettled, partition.delayed.table.from(from)];
  return [unsettled, ...(group?.backlogFrom(from) ?? [partition.messages.from(Math.max(from, partition.history_end))])];
}

/**
 * Describes messages for a reply. Reads the reasons of the dead letters, and the records of the first `with_record`
 * messages.
 */
export async function describe(
  reader: RecordReader,
  { queue_id }: Partition,
  found: readonly Found[],
  with_record: number,
): Promise<Init<MessagesResponse['messages']>> {
  // Deliveries change while the records are read, so everything is copied first.
  const copies = found.map(({ ref, state, group }) => ({
    ref: movedRef(ref, ref.position, ref.time_ms, ref.attempts),
    reason: state === 'dead' ? group?.reasons.get(ref.position) : undefined,
    group_id: group?.entry.group_id ?? 0,
    state,
  }));
  const bodies = copies.slice(0, with_record).map(({ ref }) => ref);
  const records = await reader.read(queue_id, [...bodies, ...copies.flatMap(({ reason }) => reason ?? [])]);
  const reasons = records.splice(bodies.length);
  return copies.map(({ ref: { id, attempts }, reason, group_id, state }, index) => {
    const text = reason === undefined ? LEASE_EXPIRED : Buffer.from(reasons.shift() ?? []).toString();
    return { id, group_id, state, attempts, reason: state === 'dead' ? text : '', message: records[index] };
  });
}
