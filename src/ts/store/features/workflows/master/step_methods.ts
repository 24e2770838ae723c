/** Handles the requests with which the holder of a lease writes to a journal. */
import { hasFeature } from '../../../../common/queue_api/feature_levels.js';
import { childStableId } from '../../../../common/queue_api/identity.js';
import {
  type ContinueRequest,
  decode,
  encode,
  type FailStepRequest,
  type Init,
  type QueueMessage,
  type QueueTarget,
  type StepCommand,
  type StepRequest,
  type StepResponse,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../../protocol/queues/errors.js';
import { formatMessageId } from '../../../../protocol/queues/ids.js';
import {
  ACK_SENDS_MAX,
  AWAITED_SIGNALS_MAX,
  checkBatch,
  DELAY_MS_MAX,
  PENDING_STEPS_MAX,
  SIGNAL_VALUE_BYTES_MAX,
} from '../../../../protocol/queues/limits.js';
import { AfterFailure, checkEntry, checkStepName, isWait, StepKind } from '../../../../protocol/queues/workflows.js';
import { prepareFollowUps } from '../../../delivery/forwarding/follow_ups.js';
import { withInheritance } from '../../../delivery/forwarding/inheritance.js';
import { hashOf, hashOfStep, optionalHash, undoneHashOf } from '../../../delivery/names.js';
import type { QueueContext } from '../../../host/context.js';
import type { RecordReader } from '../../../host/record_reader.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { checkWaitingSend } from '../../forwarding/master/waiting_send_methods.js';
import { rootOf } from '../../identities/master/identities.js';
import { renewalOf } from '../../identities/state/identities.js';
import { checkContinue } from '../state/continue_as_new.js';
import { hasSpawnedWithoutCounts, isRunFromBeforeRaise } from '../state/indexed_runs.js';
import { type Moment, repeated, type StepResult } from '../state/journal_writer.js';
import { workflowsOf } from '../state/slot.js';
import { checkStart } from '../state/start_records.js';
import { checkFailure, checkStep } from '../state/steps.js';
import { checkWait } from '../state/waits.js';
import { computedValue, readEntries, toUnread } from './journal_reader.js';
import { checkWrite, startRecordOf } from './write_checks.js';

/** A child carries this many of the keys, and of the queues, of its nearest ancestors. */
const ANCESTORS_MAX = 64;
const BODY_DIGEST = /^(?:[0-9a-f]{64})?$/;
const NO_RECORD = new Uint8Array(0);

/** The time and the feature level that a command would have now. */
export function momentOf(context: QueueContext, target: QueueTarget): Moment {
  const paxos_group = context.paxosGroupOf(target);
  return { wall_ms: context.now(paxos_group).wall_ms, level: context.options.log.featureLevel(paxos_group) };
}

/** Handles a RecordStep request, with at most one command. */
export async function recordStep(
  context: QueueContext,
  reader: RecordReader,
  target: QueueTarget,
  request: StepRequest,
): Promise<Init<StepResponse>> {
  const { lease, kind, name, value, sends, pending } = request;
  const command = commandOf(request);
  const partition = context.partition(target);
  command.outer_hash = optionalHash('outer', request.outer);
  command.start_rank = request.start_rank;
  // The replicas check again. This check keeps refused and repeated steps out of the log.
  const group = partition.group(target.group_id);
  const now = momentOf(context, target);
  if (kind === StepKind.run) command.undone_hash = undoneHashOf(name);
  const { begin } = command;
  const start = begin && checkStart(partition, group, command, begin);
  let step: ReturnType<typeof checkWait | typeof checkStep>;
  if (start !== undefined && name === '') step = repeated(group, start.journal, []);
  else step = isWait(kind) ? checkWait(group, command, now) : checkStep(partition, group, command, now);
  context.unconfirmed.confirm(target, [lease]);
  let result: StepResult;
  if (start?.verdict === 'new') {
    context.memory.checkRoomForStep(partition);
    result = await context.apply(target, 'step', command);
  } else if ('result' in step) result = step.result && { is_begun: start?.verdict === 'known', ...step.result };
  else {
    const grows =
      'sends' in step ? step.sends.length > 0 || !(step.earlier || step.is_undo) : step.wait && !step.wait.entry;
    if (grows) context.memory.checkRoomForStep(partition);
    if (sends.length > 0) Object.assign(command, await withParent(context, reader, target, request, step.delivery.ref));
    result = await context.apply(target, 'step', command);
  }
  if (result === null || pending.length > 0 || kind === StepKind.any_signal)
    return listing(reader, target, group, request, result);
  const [entry] = result.entries;
  const begun = result.is_begun === true;
  const abort_requested = begin === undefined || begin.is_plain ? reportsAbort(group, request, result) : !begun;
  if (entry === undefined) return { abort_requested, begun };
  // A worker cannot tell a new part from one that an earlier run has stored.
  const is_spawn = kind === StepKind.spawn || kind === StepKind.invoke;
  const attempt = is_spawn ? group.unsettled.get(request.id)?.attempts : undefined;
  // The worker learns an invoke's outcome from a suspension.
  if (kind === StepKind.invoke) return { value: '1', abort_requested, attempt };
  const { rank } = entry;
  const known = computedValue(entry) ?? (result.is_new && kind !== StepKind.signal ? value : undefined);
  if (known !== undefined) return { value: known, rank, abort_requested, attempt, begun };
  const [read] = await readEntries(reader, target.queue_id, [[toUnread(entry, rank)]]);
  return { value: read?.[0]?.value, rank, abort_requested, begun };
}

/** Handles a FailStep request, with at most one command. */
export async function failStep(
  context: QueueContext,
  reader: RecordReader,
  target: QueueTarget,
  request: FailStepRequest,
): Promise<Init<StepResponse>> {
  const { id, lease, kind, name, after, attempt, delay_ms, is_abort, generation, catches_abort, version } = request;
  checkWrite(request);
  checkInteger('kind', kind, 0, StepKind.invoke);
  checkInteger('after', after, 0, AfterFailure.refused);
  checkInteger('attempt', attempt, Number(after === AfterFailure.retry));
  checkInteger('delay_ms', delay_ms, 0, DELAY_MS_MAX);
  // The nack that follows has the error.
  const has_error = after === AfterFailure.continue || after === AfterFailure.retry;
  const value = has_error ? request.value : '';
  checkArgument(!has_error || (name !== '' && value !== ''), 'a failure needs a name and an error');
  checkArgument(after !== AfterFailure.refused || name !== '', 'a refusal needs the name of its step', 'name');
  if (name !== '') checkEntry(name, value, SIGNAL_VALUE_BYTES_MAX);
  const partition = context.partition(target);
  const command = {
    id,
    lease,
    kind,
    version,
    undone_hash: undoneHashOf(name),
    is_exhausted: request.is_exhausted,
    after,
    attempt,
    delay_ms,
    is_abort,
    generation,
    catches_abort,
    name_hash: name === '' ? 0 : hashOf(name),
    record: encode('JournalEntry', { name, value }),
    before_hash: optionalHash('before', request.before),
    outer_hash: optionalHash('outer', request.outer),
    start_rank: request.start_rank,
  };
  const group = partition.group(target.group_id);
  const step = checkFailure(group, command, momentOf(context, target));
  context.unconfirmed.confirm(target, [lease]);
  if ('result' in step) return listing(reader, target, group, request, step.result);
  // An abort must be able to end its workflow however little memory there is, and a dead child to tell its parent why.
  const is_urgent = is_abort || step.is_undo || command.is_exhausted;
  if (step.earlier === undefined && !is_urgent) context.memory.checkRoomForStep(partition);
  return listing(reader, target, group, request, await context.apply(target, 'fail_step', command));
}

/** Handles a ContinueAsNew request, with at most one command. */
export async function continueAsNew(
  context: QueueContext,
  reader: RecordReader,
  target: QueueTarget,
  request: ContinueRequest,
): Promise<Init<StepResponse>> {
  const { id, lease, value, sends, generation, catches_abort, version } = request;
  checkWrite(request);
  checkEntry('carried', value);
  checkInteger('the number of messages', sends.length, 0, ACK_SENDS_MAX);
  const partition = context.partition(target);
  const { wall_ms } = momentOf(context, target);
  checkBatch(
    1,
    sends.reduce((sum, each) => sum + checkWaitingSend(each, wall_ms), 0),
  );
  const command = { id, lease, sends, generation, catches_abort, version, record: encode('JournalEntry', { value }) };
  const checked = checkContinue(partition, partition.group(target.group_id), command);
  context.unconfirmed.confirm(target, [lease]);
  if ('result' in checked) return continued(checked.result);
  if (sends.length > 0 || checked.journal === undefined) context.memory.checkRoomForStep(partition);
  command.sends = (await prepareFollowUps(context, reader, target, 'continue', [{ id, sends }])).flat();
  return continued(await context.apply(target, 'continue_as_new', command));
}

function continued(result: StepResult): Init<StepResponse> {
  return result === null ? { suspended: true } : { abort_requested: true };
}

/** Whether a reply tells its worker of an abort. The others learn of it from the lease. */
function reportsAbort(
  group: LeaseGroup,
  { id, catches_abort }: Pick<StepRequest, 'id' | 'catches_abort'>,
  { is_aborted }: NonNullable<StepResult>,
): boolean {
  const workflows = workflowsOf(group);
  return is_aborted && (catches_abort || workflows?.undos.has(workflows.journals.get(group, id)) === true);
}

/** Checks the fields of a request, and converts them. Throws QueueError. */
function commandOf(request: StepRequest): StepCommand {
  const { id, lease, kind, name, value, timeout_ms, until_ms, first_index, done, sends, awaited, pending } = request;
  const { begin } = request;
  const has_wait = name !== '' || (pending.length === 0 && begin === undefined);
  checkWrite(request);
  checkInteger('kind', kind, 0, StepKind.invoke);
  checkInteger('until_ms', until_ms, 0, kind === StepKind.sleep ? undefined : 0);
  checkInteger('timeout_ms', timeout_ms, kind === StepKind.sleep && has_wait && until_ms === 0 ? 0 : -1, DELAY_MS_MAX);
  if (has_wait) checkEntry(name, value);
  if (begin !== undefined) {
    checkArgument(kind === StepKind.run, 'only the record of a run can begin a step', 'begin');
    checkArgument(name !== '' || value === '', 'a value needs a name', 'name');
  }
  checkArgument(value === '' || kind === StepKind.run, 'a wait or a spawn has no value');
  if (kind === StepKind.invoke) checkArgument(sends.length === 1 && first_index === 0, 'an invoke has one message');
  else checkArgument(sends.length === 0 || kind === StepKind.spawn, 'a step with messages must be a spawn');
  checkBatch(sends.length);
  const { body_digests } = request;
  const are_digests = body_digests.length <= sends.length && body_digests.every((each) => BODY_DIGEST.test(each));
  checkArgument(are_digests, 'body_digests may have one SHA-256 in lower-case hex for each child', 'body_digests');
  const { equal_before, must_succeed } = request;
  const are_counts = equal_before.length === sends.length && equal_before.every((each, at) => each <= first_index + at);
  checkArgument(
    equal_before.length === 0 || are_counts,
    'equal_before must have one number for each child, which is at most the number of children before it',
    'equal_before',
  );
  checkArgument(!must_succeed || kind === StepKind.join, 'must_succeed belongs to a wait for children', 'must_succeed');
  const is_any = kind === StepKind.any_signal;
  const awaited_max = is_any ? AWAITED_SIGNALS_MAX : Number(kind === StepKind.join);
  checkInteger('the number of awaited names', awaited.length, Number(is_any), awaited_max);
  checkInteger('the number of pending steps', pending.length, 0, isWait(kind) ? PENDING_STEPS_MAX : 0);
  checkArgument(!request.start_only || pending.length === 0, 'start_only takes no pending steps', 'start_only');
  for (const each of awaited) checkStepName(each, is_any ? 'signals' : 'spawn');
  for (const each of pending) checkStepName(each.name, 'pending');
  const is_unique = pending.length < 2 || new Set(pending.map((each) => each.name)).size === pending.length;
  checkArgument(is_unique, 'pending must not name a step twice', 'pending');
  return {
    id,
    lease,
    kind,
    timeout_ms,
    until_ms,
    first_index,
    done,
    sends,
    is_recursive: false,
    lacks_counts: false,
    start_only: request.start_only,
    must_succeed,
    outer_hash: 0,
    start_rank: 0,
    name_hash: has_wait ? hashOfStep(name) : 0,
    record: encode('JournalEntry', { name, value }),
    generation: request.generation,
    catches_abort: request.catches_abort,
    version: request.version,
    begin: begin && startRecordOf(begin, request.begins_plain),
    undone_hash: 0,
    awaited_hashes: awaited.map(hashOf),
    open_record: is_any ? encode('JournalEntry', { name, value: JSON.stringify(awaited) }) : NO_RECORD,
    pending: pending.map((each) => ({ name_hash: hashOf(each.name), attempt: each.attempt })),
  };
}

/** The reply that lists entries. */
async function listing(
  reader: RecordReader,
  { queue_id }: QueueTarget,
  group: LeaseGroup,
  request: Pick<StepRequest, 'id' | 'catches_abort'>,
  result: StepResult,
): Promise<Init<StepResponse>> {
  if (result === null) return { suspended: true };
  const abort_requested = reportsAbort(group, request, result);
  const [steps] = await readEntries(reader, queue_id, [result.entries.map((each) => toUnread(each, each.rank))]);
  return { steps, due: result.due, abort_requested };
}

/** Checks the children of a spawn, and names their parent in their records. */
async function withParent(
  context: QueueContext,
  reader: RecordReader,
  target: QueueTarget,
  request: StepRequest,
  ref: MessageRef,
): Promise<Pick<StepCommand, 'sends' | 'is_recursive' | 'lacks_counts'>> {
  const partition = context.partition(target);
  const { queue, index } = partition;
  const { name, kind, first_index, sends, child_group_id, shares_details, waits_if_dead, body_digests } = request;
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
  const parent = {
    queue: queue.name,
    queue_uid: queue.queue_uid,
    partition: index,
    group: group.name,
    id: formatMessageId(queue, { index, id: ref.id }),
    child_group_id,
    shares_details,
    blocked_keys,
    ancestor_queues,
    waits_if_dead,
    fails_if_refused: request.fails_if_refused,
  };
  const lease_group = partition.group(target.group_id);
  const root = rootOf(partition, ref.id, own, renewalOf(lease_group, ref.id));
  const step = { root, group: group.name, name, version: revisionOf(lease_group, ref.id, name) };
  const { level } = momentOf(context, target);
  const is_spawn = kind === StepKind.spawn;
  const lacks_counts = is_spawn && request.equal_before.length === 0 && hasFeature(level, 'identities_by_content');
  const is_by_index =
    own.spawns_by_index ||
    isRunFromBeforeRaise(partition, lease_group, ref.id) ||
    (is_spawn && (lacks_counts || hasSpawnedWithoutCounts(lease_group, ref.id)));
  const equal_before = is_by_index ? [] : request.equal_before;
  const stable_ids = new Set<string>();
  const children = sends.map((send, at) => {
    const child = decode('QueueMessage', send.record);
    // A duplicate would never be stored, and its parent would count it as lost.
    checkArgument(child.dedup_id === '', 'a child must not have a dedup_id', `messages[${at}].dedup_id`);
    if (child.key !== '' && blocked_keys.includes(blockedKey(send.queue_uid, child_group_id, child))) {
      // The refusal is not recorded, so it must not depend on whether that ancestor has ended.
      const problem = `the key "${child.key}" could make this child wait for its parent or an earlier ancestor`;
      throw new QueueError('invalid_argument', `${problem}: use another key or queue`, false, `messages[${at}].key`);
    }
    const { body, key, tenant } = child;
    const spawned = {
      index: first_index + at,
      equal_before: equal_before[at],
      digest: body_digests[at] ?? '',
      body,
      key,
      tenant,
    };
    const stable_id = childStableId(step, send.queue, is_spawn ? spawned : undefined);
    // A provider would take the second of two such children for a repetition.
    checkArgument(!stable_ids.has(stable_id), 'equal_before must differ for children of equal content', 'equal_before');
    stable_ids.add(stable_id);
    child.parent = { ...parent, stable_id };
    // A replay sends the child again, and its first copy may have spawned by index too.
    child.spawns_by_content = !is_by_index;
    child.may_have_run = partition.mayHaveRun(ref.id);
    return withInheritance(send, child, own, level);
  });
  const is_recursive = sends.every(({ queue_uid }) => ancestor_queues.includes(queue_uid));
  return { sends: children, is_recursive, lacks_counts };
}

/** How often a workflow has continued as new, and how often redrives have repeated a step since. */
function revisionOf(group: LeaseGroup, id: number, name: string): [continuations: number, repeats: number] {
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, id);
  const name_hash = hashOfStep(name);
  if (journals === undefined || journal === undefined) return [0, 0];
  const repeats = journals.repeatsOf(journal).find((each) => each.name_hash === name_hash);
  return [journals.continuationsOf(journal), repeats?.count ?? 0];
}

function blockedKey(queue_uid: number, group_id: number, { tenant, key }: QueueMessage): number {
  return hashOf(`${queue_uid} ${group_id} ${tenant.length}:${tenant}${key}`);
}
