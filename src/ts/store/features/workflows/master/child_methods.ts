/** Handles the requests with which the partitions of parents and of children inform each other, and lists children. */
import { hasFeature } from '../../../../common/queue_api/feature_levels.js';
import {
  type CheckChildrenRequest,
  type CheckChildrenResponse,
  decode,
  type EndedChild,
  encode,
  type Init,
  type ListChildrenRequest,
  type ListChildrenResponse,
  type QueueTarget,
  type ReportChildrenRequest,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../../../protocol/queues/errors.js';
import {
  BATCH_MESSAGES_MAX,
  BODY_BYTES_MAX,
  CHILD_DETAILS_BYTES_MAX,
  checkBatch,
} from '../../../../protocol/queues/limits.js';
import { ResultNote } from '../../../../protocol/queues/methods.js';
import { ChildState, hasOutcome } from '../../../../protocol/queues/workflows.js';
import { checkHasMessage } from '../../../delivery/find_message.js';
import { optionalHash } from '../../../delivery/names.js';
import type { QueueContext } from '../../../host/context.js';
import type { RecordReader } from '../../../host/record_reader.js';
import type { ChildRow } from '../state/journal_rows.js';
import { workflowsOf } from '../state/slot.js';
import type { Part } from '../state/spawned.js';
import { spawnOf } from '../state/spawns.js';
import type { ChildChecker } from './child_checker.js';

const ABORT_REASON = Buffer.from('the parent was aborted');
const REPLACED_REASON = Buffer.from('a redrive of the parent has replaced this child');
const STOPPED_REASON = Buffer.from('the parent undoes its steps');
/** The fields of the command for each kind of abort that a parent passes on. */
const ABORTS = {
  stopped: { reason: STOPPED_REASON, are_replaced: true, keeps_acks: true },
  awaited: { reason: ABORT_REASON, are_replaced: true, keeps_acks: true },
  replaced: { reason: REPLACED_REASON, are_replaced: true, keeps_acks: false },
  aborted: { reason: ABORT_REASON, are_replaced: false, keeps_acks: false },
};
const LATE_ABORT_REASON = Buffer.from(
  'the abort came too late for the child of an invoke: redrive the workflow to continue it, or abort it with force',
);

/** Handles a ReportChildren request on the parents' partition. Resolves to the number of first outcomes. */
export async function reportChildren(
  context: QueueContext,
  target: QueueTarget,
  request: ReportChildrenRequest,
): Promise<number> {
  const { queue_uid, partition, outcomes } = request;
  checkBatch(outcomes.length);
  const spawned = workflowsOf(context.partition(target))?.spawned;
  const paxos_group = context.paxosGroupOf(target);
  const has_disk = context.options.hasSpace(paxos_group);
  const defers_aborts = hasFeature(context.options.log.featureLevel(paxos_group), 'deferred_aborts');
  const added_bytes = new Map<number, number>();
  const children: Init<EndedChild>[] = [];
  for (const { number, child, state, had_undo, is_final } of outcomes) {
    checkInteger('state', state, 0, ChildState.redriven);
    checkArgument(child !== undefined, 'each child needs an outcome');
    if (spawned?.isUnfinished(request, number) !== true) continue;
    const { parent } = spawned.ownerOf(number);
    const { queue, id, outcome, refused } = child;
    const failed = outcome !== 'acknowledged';
    const marks = { had_undo, is_final: is_final && defers_aborts, is_refused: refused || outcome === 'aborted' };
    // The command has the record even if the parent's journal is gone, because a restore may bring that back.
    if (parent === undefined || !hasOutcome(state) || (!failed && child.result_note === ResultNote.NONE)) {
      children.push({ number, state, failed, ...marks });
      continue;
    }
    const detail_bytes = child.result.length + Buffer.byteLength(child.reason);
    const bytes = (added_bytes.get(parent.key) ?? 0) + detail_bytes;
    if (detail_bytes === 0 || (has_disk && parent.detail_bytes + bytes <= CHILD_DETAILS_BYTES_MAX)) {
      added_bytes.set(parent.key, bytes);
      children.push({ number, state, failed, detail_bytes, record: encode('ChildOutcome', child), ...marks });
    } else {
      const record = encode('ChildOutcome', { queue, id, outcome, refused, result_note: ResultNote.NO_SPACE });
      children.push({ number, state, failed, record, ...marks });
    }
  }
  if (children.length === 0) return 0;
  const may_be_late =
    defers_aborts && children.some(({ is_final, had_undo, failed }) => is_final || (had_undo && !failed));
  const late_abort_reason = may_be_late ? LATE_ABORT_REASON : undefined;
  return context.apply(target, 'children_ended', { queue_uid, partition, children, late_abort_reason });
}

/** Handles a CheckChildren request on the children's partition. */
export async function checkChildren(
  context: QueueContext,
  target: QueueTarget,
  request: CheckChildrenRequest,
): Promise<Init<CheckChildrenResponse>> {
  const { numbers, abort } = request;
  for (const number of [...numbers, ...abort]) checkInteger('each number', number, 1);
  const workflows = workflowsOf(context.partition(target));
  const sender = workflows?.children.from(request);
  const idOf = (number: number): number => sender?.ids.get(number) ?? 0;
  const found = numbers.map(idOf);
  const replaced = new Set(request.replaced);
  const stopped = new Set(request.stopped);
  const awaited = new Set(request.awaited);
  const kindOf = (number: number): keyof typeof ABORTS => {
    if (!replaced.has(number)) return 'aborted';
    if (awaited.has(number)) return 'awaited';
    return stopped.has(number) ? 'stopped' : 'replaced';
  };
  const { aborted_children_max } = context.limits;
  for (const [kind, fields] of Object.entries(ABORTS)) {
    const selected = abort.filter((number) => kindOf(number) === kind);
    const ids = selected.map(idOf).filter((id) => workflows?.child_lifecycle.needsAbort(id, fields.are_replaced));
    for (let at = 0; at < ids.length; at += aborted_children_max)
      await context.apply(target, 'abort_children', { ids: ids.slice(at, at + aborted_children_max), ...fields });
  }
  const dead = numbers.filter((number) => workflows?.children.isDead(idOf(number)));
  const hasFailed = (number: number): boolean => workflows?.children.get(idOf(number))?.waits_if_dead === 0;
  return { ids: found, dead, reported: sender?.notices.count === 0 ? dead.filter(hasFailed) : [] };
}

/** Handles a ListChildren request. */
export async function listChildren(
  context: QueueContext,
  reader: RecordReader,
  checker: ChildChecker,
  target: QueueTarget,
  { id, from, limit, finished, unfinished, dead, spawn }: ListChildrenRequest,
): Promise<Init<ListChildrenResponse>> {
  checkInteger('id', id, 1);
  checkInteger('limit', limit, 1, BATCH_MESSAGES_MAX);
  const partition = context.partition(target);
  const group = partition.group(target.group_id);
  const workflows = workflowsOf(group);
  const journal = workflows?.journals.get(group, id);
  if (workflows === null || journal === undefined) {
    checkHasMessage(partition, id, context.now(context.paxosGroupOf(target)));
    return {};
  }
  const { journals, spawned } = workflows;
  const { children, spawns } = journals.sections;
  const spawn_hash = optionalHash('spawn', spawn);
  const entry = spawn === '' ? undefined : journals.find(journal, spawn_hash);
  checkArgument(spawn === '' || entry !== undefined, 'spawn must name a spawn of this message', 'spawn');
  if (entry?.total === 0) return {};
  // A spawn from below feature level 5 has no row, and its join counts all children.
  const [only] = entry === undefined ? [] : spawns.list(journal, spawn_hash);
  if (unfinished || dead) {
    const parent = spawned.parents.get(journal.parent);
    const isListed = (part: Part): boolean =>
      part.parent === parent?.key &&
      (only === undefined || part.spawn_hash === spawn_hash) &&
      (part.is_replaced === 1 || spawnOf(journals, parent, part) !== null);
    return { children: await checker.listUnfinished(partition, spawned, journal.parent, isListed, limit, dead) };
  }
  const first_key = children.keyOf(journal);
  const page: ChildRow[] = [];
  let scanned = 0;
  let bytes = 0;
  let next = 0;
  for (const row of children.from(journal, Math.max(from, only?.first_index ?? 0))) {
    if (only !== undefined && row.key - first_key >= only.end_index) break;
    if (page.length === limit || bytes >= BODY_BYTES_MAX || scanned === context.limits.scanned_children_max) {
      next = row.key - first_key;
      break;
    }
    scanned += 1;
    if (only !== undefined && row.spawn_hash !== spawn_hash) continue;
    if (finished >= 0 && (only === undefined ? row.rank : row.spawn_rank) > finished) continue;
    page.push(row);
    bytes += row.length;
  }
  const records = await reader.read(target.queue_id, page);
  return {
    children: records.map((each, at) => ({
      number: (page[at]?.key ?? 0) - first_key,
      child: decode('ChildOutcome', each),
    })),
    next,
  };
}
