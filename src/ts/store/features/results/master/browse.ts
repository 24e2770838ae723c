/** The ListMessages method, which shows messages without leasing them. */
import { assert } from '../../../../errors.js';
import type { Init, ListMessagesRequest, MessagesResponse, QueueTarget } from '../../../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../../../protocol/queues/errors.js';
import { BATCH_MESSAGES_MAX, checkKey, PAGE_WITHOUT_CONTENT_MAX } from '../../../../protocol/queues/limits.js';
import { LISTED_STATES, type MessageState, OUTCOMES } from '../../../../protocol/queues/methods.js';
import { optionalHash } from '../../../delivery/names.js';
import type { QueueContext } from '../../../host/context.js';
import type { RecordReader } from '../../../host/record_reader.js';
import type { Times } from '../../../queue/command.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { Delivery, DeliveryState } from '../../../queue/tables/delivery.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { workflowsOf } from '../../workflows/state/slot.js';
import { type MessageStatus, statusOf, statusOfDeadLetter } from '../state/status.js';
import { searchDeadLetters } from './dead_letter_search.js';
import { listFinished } from './finished.js';
import { messageFilter } from './message_filter.js';
import { type Report, type Reporter, sizeInPage } from './reports.js';

/** Looking for a wait in a journal counts as this many messages, and each entry of the journal as this much of one. */
const JOURNAL_COST = 20;
const ENTRY_COST = 0.25;

const STATE_OF_DELIVERY: Readonly<Partial<Record<DeliveryState, MessageState>>> = {
  [DeliveryState.WAITING]: 'ready',
  [DeliveryState.IN_FLIGHT]: 'in_flight',
  [DeliveryState.BACKOFF]: 'delayed',
};

/** Checks the arguments of a ListMessages request, and returns its state. Throws QueueError. */
export function checkListing(request: ListMessagesRequest): MessageState {
  const { after, limit, reason, waiting_step, outcome } = request;
  const state = request.state === 'settled' ? 'settled' : LISTED_STATES.find((each) => each === request.state);
  checkArgument(state !== undefined, `state must be one of ${LISTED_STATES.join(', ')}, settled`);
  checkArgument(reason === '' || state === 'dead', 'only dead letters can be selected by their error', 'reason');
  checkArgument(waiting_step === '' || state === 'delayed', 'state must be delayed with waiting_step', 'state');
  checkInteger('limit', limit, 1, request.without_content ? PAGE_WITHOUT_CONTENT_MAX : BATCH_MESSAGES_MAX);
  checkInteger('after', after, 0);
  checkKey('key', request.key);
  checkKey('tenant', request.tenant);
  if (state !== 'settled') return state;
  checkArgument(['', ...OUTCOMES].includes(outcome), `outcome must be one of ${OUTCOMES.join(', ')}`, 'outcome');
  checkInteger('from_ms', request.from_ms, 0);
  return state;
}

/** Handles a ListMessages request without `contains` and `kind`. Pages are in the order of the messages' positions. */
export async function listMessages(
  context: QueueContext,
  reader: RecordReader,
  reporter: Reporter,
  target: QueueTarget,
  request: ListMessagesRequest,
): Promise<Init<MessagesResponse>> {
  const { after, limit, reason, waiting_step } = request;
  const state = checkListing(request);
  if (state === 'settled') return listFinished(context, reporter, target, request);
  const partition = context.partition(target);
  const group = target.group_id === 0 ? undefined : partition.group(target.group_id);
  const wait_hash = optionalHash('waiting_step', waiting_step);
  const sources =
    wait_hash === 0 ? sourcesOf(partition, group, state, after + 1) : [group?.unsettledFrom(after + 1) ?? []];
  const { scanned_messages_max, searched_dead_max, page_bytes_max } = context.limits;
  const search = { from: after + 1, before: Number.POSITIVE_INFINITY, reason, count_max: searched_dead_max };
  const hasKey = messageFilter(partition, request);
  const isSelected = (ref: MessageRef): boolean => hasKey(ref) && !willSkip(partition, group, ref);
  let [matches, end] =
    reason === '' || group === undefined
      ? select(isSelected, group, sources, request, wait_hash, scanned_messages_max)
      : await searchDeadLetters(reader, target, group, search);
  const now = context.now(context.paxosGroupOf(target));
  const page: Report[] = [];
  let bytes = 0;
  for (const ref of matches.filter(isSelected)) {
    const status = listedStatus(partition, group, ref, state, now);
    const report = reporter.report(group, status);
    bytes += sizeInPage(report, request);
    if (page.length === limit || (page.length > 0 && bytes > page_bytes_max)) end = Math.min(end, ref.position);
    if (ref.position >= end) break;
    if (isForOtherGroups(partition, group, status)) continue;
    // A dead letter may have been removed while the search read the errors.
    if (state !== 'dead' || group?.dead.has(ref.position) === true) page.push(report);
  }
  const messages = await reporter.readPage(target, page, request);
  return { messages, next: end === Number.POSITIVE_INFINITY ? 0 : end - 1 };
}

/**
 * Returns the first matching messages of some lists in order, and the position up to which the result is complete. Unless
 * `wait_hash` is 0, their workflows wait at the step of that name.
 */
function select(
  isSelected: (ref: MessageRef) => boolean,
  group: LeaseGroup | undefined,
  sources: readonly Iterable<MessageRef | Delivery>[],
  { state, limit }: ListMessagesRequest,
  wait_hash: number,
  scanned_max: number,
): [matches: MessageRef[], end: number] {
  const matches: MessageRef[] = [];
  let end = Number.POSITIVE_INFINITY;
  for (const source of sources) {
    let scanned = 0;
    let matched = 0;
    for (const each of source) {
      if (matched === limit || scanned >= scanned_max) {
        end = Math.min(end, each.position);
        break;
      }
      scanned += 1;
      const ref = refInState(each, state);
      if (ref === undefined || !isSelected(ref)) continue;
      if (wait_hash !== 0) {
        const journals = workflowsOf(group)?.journals;
        scanned += JOURNAL_COST + ENTRY_COST * ((group && journals?.get(group, ref.id)?.entries) ?? 0);
        if (!waitsAt(group, ref.id, wait_hash)) continue;
      }
      matched += 1;
      matches.push(ref);
    }
  }
  return [matches.sort((one, other) => one.position - other.position), end];
}

/** The reference of an element of `sourcesOf`, unless it is in another state. */
export function refInState(each: MessageRef | Delivery, state: string): MessageRef | undefined {
  if (!(each instanceof Delivery)) return each;
  return STATE_OF_DELIVERY[each.state] === state ? each.ref : undefined;
}

/** Whether the workflow of a message waits at the step whose name has this hash. */
export function waitsAt(group: LeaseGroup | undefined, id: number, wait_hash: number): boolean {
  const waits = group && workflowsOf(group)?.journals.waitsOf(group, id);
  return waits?.some(({ name_hash }) => name_hash === wait_hash) === true;
}

/** The status of the message that the listing of a state has at a position, if it has one. */
export function statusAt(
  partition: Partition,
  group: LeaseGroup | undefined,
  position: number,
  state: MessageState,
  now: Times,
): MessageStatus | undefined {
  for (const [first] of sourcesOf(partition, group, state, position)) {
    const ref = first?.position === position ? refInState(first, state) : undefined;
    const status = ref && listedStatus(partition, group, ref, state, now);
    if (status !== undefined && !isForOtherGroups(partition, group, status)) return status;
  }
  return undefined;
}

/** A message that a group has aborted or purged, or will skip, may still be delayed for the others. */
function isForOtherGroups(
  partition: Partition,
  group: LeaseGroup | undefined,
  { outcome, ref }: MessageStatus,
): boolean {
  return outcome === 'aborted' || outcome === 'purged' || willSkip(partition, group, ref);
}

function willSkip({ delayed }: Partition, group: LeaseGroup | undefined, ref: MessageRef): boolean {
  return group?.accepts(ref) === false && delayed.table.has(ref.position);
}

function listedStatus(
  partition: Partition,
  group: LeaseGroup | undefined,
  ref: MessageRef,
  state: MessageState,
  now: Times,
): MessageStatus {
  if (state === 'dead') return statusOfDeadLetter(group, ref);
  const is_delayed = state === 'delayed' && partition.delayed.table.has(ref.position);
  const copies = { delayed: is_delayed ? ref : undefined, shared: [ref] };
  const status = statusOf(partition, group, ref.id, copies, undefined, now);
  assert(status !== undefined, 'a listed message has a status');
  // A message that was both redriven and replayed has a second copy, which waits for the first.
  return status.state === state ? status : { ...status, state, ref, waiting_for: 'worker', due_ms: 0 };
}

/** The lists that may hold messages in a state, each in ascending order from a position on. */
export function sourcesOf(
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
