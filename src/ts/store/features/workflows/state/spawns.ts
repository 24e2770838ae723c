/** Stores the children of a spawn, and counts their outcomes. */

import { type ChildrenEndedCommand, decode, type EndedChild, type StepCommand } from '../../../../protocol/messages.js';
import { ChildState, hasOutcome, isRefusal, StepKind } from '../../../../protocol/queues/workflows.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { waitingSendsOf } from '../../forwarding/state/waiting_sends.js';
import { endDeferredAbort, noteLateAbort } from './deferred_aborts.js';
import { namesOf } from './dependents.js';
import { Recoveries } from './join_repairs.js';
import { ChildMark, RECOVERED, REFUSAL, type SpawnRow } from './journal_rows.js';
import type { JournalWriter } from './journal_writer.js';
import type { Journal, Journals } from './journals.js';
import { workflowsOf } from './slot.js';
import { isJoined, NO_CHILDREN, type Parent, type Part, type PartitionName } from './spawned.js';
import type { Workflows } from './state.js';

/** The index of a journal's next child. */
export function nextChildIndex({ journals, spawned }: Workflows, journal: Journal): number {
  const total = spawned.parents.get(journal.parent)?.total ?? 0;
  const { generation, spawns } = journals.sections;
  if (generation.get(journal) === undefined) return total;
  // A redrive may have removed a spawn and kept a later one.
  return spawns.list(journal).reduce((next, { end_index }) => Math.max(next, end_index), total);
}

/**
 * Stores children as waiting sends, which the forwarder moves to their partitions exactly once. `stored` is the number of
 * children that the spawn had before.
 */
export function addChildren(
  partition: Partition,
  { workflows, journal }: JournalWriter,
  { entry: { group_id } }: LeaseGroup,
  { name_hash, sends, is_recursive }: StepCommand,
  stored: number,
  now: CommandContext,
): void {
  const waiting_sends = waitingSendsOf(partition);
  const { spawned, journals } = workflows;
  const { spawns } = journals.sections;
  const [first_number = 0] = sends.map((message) => waiting_sends.add(message, now));
  const first_index = nextChildIndex(workflows, journal);
  const end_index = first_index + sends.length;
  let [spawn] = spawns.list(journal, name_hash);
  if (stored === 0 && hasFeature(now.level, 'workflow_control')) {
    const key = spawns.nextKey(journal);
    spawn = {
      key,
      name_hash,
      first_number,
      first_index,
      end_index,
      acknowledged: 0,
      failed: 0,
      ended_ms: 0,
      failure_marks: 0,
    };
  }
  if (spawn !== undefined) spawns.put({ ...spawn, end_index });
  journal.parent ||= first_number;
  const { key: id, parent: key, number } = journal;
  const first = { key, id, group_id, journal: number, detail_bytes: 0, is_aborted: 0, ...NO_CHILDREN };
  const is_clean_up = Number(workflows.aborts.precedes(journal, name_hash));
  const part = { first_number, first_index, spawn_hash: spawn?.name_hash ?? 0, is_clean_up };
  spawned.add(spawned.parents.get(key) ?? first, part, sends, is_recursive);
}

/** The spawn of some children. It is undefined if they are from below feature level 5, and null if it has been removed. */
export function spawnOf(journals: Journals, parent: Parent, part: Part): SpawnRow | null | undefined {
  if (parent.journal === 0) return undefined;
  const [journal, { spawns, removed_children }] = [{ number: parent.journal }, journals.sections];
  if (part.spawn_hash === 0) return removed_children.get(journal)?.includes_unnamed === 1 ? null : undefined;
  const [spawn] = spawns.list(journal, part.spawn_hash);
  return spawn !== undefined && spawn.first_number <= part.first_number ? spawn : null;
}

/**
 * Divides the `failed` children of a join, in the spawn of this name or else in all. It leaves out those of invokes, which
 * report their own failures.
 */
export function divideFailures(
  journals: Journals,
  journal: Journal,
  spawn_hash: number | undefined,
  failed: number,
): { refused: number; exhausted: number } {
  const invokes = namesOf(journals.entries.entriesOf(journal).filter(({ kind }) => kind === StepKind.invoke));
  const counts = { refused: 0, exhausted: failed };
  for (const spawn of journals.sections.spawns.list(journal, spawn_hash)) {
    const is_invoke = invokes.has(spawn.name_hash);
    const refused = is_invoke ? 0 : Math.floor(spawn.failure_marks / REFUSAL);
    counts.refused += refused;
    counts.exhausted -= is_invoke ? spawn.failed : refused;
  }
  return counts;
}

/** Whether the end of an unfinished child still matters to a join, an invoke or a replacement. */
export function isAwaited({ spawned, journals }: Workflows, to: PartitionName, number: number): boolean {
  const { parent, part } = spawned.ownerOf(number);
  if (part.is_replaced === 1) return true;
  return parent !== undefined && spawned.lacksOutcome(to, number) && spawnOf(journals, parent, part) !== null;
}

/** Whether an unfinished child counts as failed, and has been redriven since. */
export function isRedriven({ spawned, journals }: Workflows, to: PartitionName, number: number): boolean {
  if (spawned.lacksOutcome(to, number)) return false;
  const { parent, part } = spawned.ownerOf(number);
  if (parent === undefined || !spawnOf(journals, parent, part)) return false;
  const row = journals.sections.children.get({ number: parent.journal }, part.first_index + number - part.first_number);
  return row !== undefined && (row.marks & ChildMark.is_redriven) !== 0;
}

/** Applies reports on children, and wakes the parents whose waits are over. Returns the number of first outcomes. */
export function countChildren(partition: Partition, command: ChildrenEndedCommand, now: CommandContext): number {
  const { groups } = partition;
  const workflows = workflowsOf(partition);
  if (!workflows) return 0;
  const { spawned } = workflows;
  const recoveries = hasFeature(now.level, 'join_repairs') ? new Recoveries(workflows, now) : undefined;
  let count = 0;
  for (const child of command.children) {
    const { number, state, failed } = child;
    if (!spawned.isUnfinished(command, number)) continue;
    const { parent, part } = spawned.ownerOf(number);
    const was_counted = !spawned.lacksOutcome(command, number);
    const is_first = hasOutcome(state) && !was_counted;
    if (state === ChildState.ended) spawned.finish(command, number);
    else {
      if (is_first) spawned.mark(command, number, 'counted', true);
      spawned.mark(command, number, 'dead', state !== ChildState.redriven && isAwaited(workflows, command, number));
    }
    count += Number(is_first);
    workflows.failed_child_count += Number(is_first && failed);
    if (parent === undefined) continue;
    const group = groups.get(parent.group_id);
    if (group !== undefined && parent.journal !== 0) informUndos(workflows, group, parent, part, child);
    // The child may have counted as failed, and been redriven since.
    const has_effects = state === ChildState.ended && (child.is_final || (child.had_undo && !failed));
    const is_late = part.is_replaced === 1 && has_effects;
    if (group !== undefined && parent.journal !== 0 && is_late && command.late_abort_reason.length > 0)
      noteLateAbort(
        workflows,
        group,
        { key: parent.id, number: parent.journal },
        now.locate(command.late_abort_reason),
      );
    const is_counted = was_counted && spawnOf(workflows.journals, parent, part);
    if (is_counted && recoveries?.report(group, parent, part, child) && group) workflows.wake(group, parent.id);
    if (!is_first && state === ChildState.ended && !failed && hasFeature(now.level, 'undos')) {
      const spawn = spawnOf(workflows.journals, parent, part);
      if (spawn) workflows.journals.sections.spawns.put({ ...spawn, failure_marks: spawn.failure_marks | RECOVERED });
    }
    if (is_first) countOutcome(workflows, group, parent, part, child, now);
    else spawned.save(parent);
    if (part.is_replaced === 1 && spawned.statsOf(parent.key).replaced === 0) {
      if (group !== undefined && parent.journal !== 0) {
        endDeferredAbort(workflows, group, parent.id);
        workflows.wake(group, parent.id);
      }
      // The parent may be a replaced child itself.
      workflows.child_lifecycle.review(parent.id);
    }
  }
  return count;
}

/** Passes on what a report on a child means for the undos of its parent. */
function informUndos(workflows: Workflows, group: LeaseGroup, parent: Parent, part: Part, child: EndedChild): void {
  const { journals, undos } = workflows;
  const journal = { key: parent.id, number: parent.journal };
  if (child.had_undo) undos.childHadUndo(group, journal);
  if (!undos.has(journal) || !hasOutcome(child.state) || !spawnOf(journals, parent, part)) return;
  if (!child.failed) undos.childAcknowledged(group, journal, part.spawn_hash);
  else if (child.is_final) undos.childPurgedTooLate(group, journal, part.spawn_hash);
  else if (child.is_refused) undos.refuseFinal(group, journal, part.spawn_hash);
}

function countOutcome(
  workflows: Workflows,
  group: LeaseGroup | undefined,
  parent: Parent,
  part: Part,
  { number, failed, record, detail_bytes }: EndedChild,
  now: CommandContext,
): void {
  const { spawned, journals } = workflows;
  const { spawns, children } = journals.sections;
  const spawn = spawnOf(journals, parent, part);
  if (spawn === null) {
    const left = workflows.countRemovedChildren({ number: parent.journal }, -1) + spawned.statsOf(parent.key).counted;
    // The next spawn makes a new row.
    if (left === 0 && parent.total === 0) spawned.parents.remove(parent.key);
    return;
  }
  const outcome = failed ? 'failed' : 'acknowledged';
  parent[outcome] += 1;
  parent.detail_bytes += detail_bytes;
  spawned.save(parent);
  if (parent.journal === 0 || group === undefined) return;
  const counts_refusal = failed && record.length > 0 && hasFeature(now.level, 'failing_joins');
  const is_refusal = counts_refusal && isRefusal(decode('ChildOutcome', record));
  if (spawn !== undefined) {
    spawn[outcome] += 1;
    spawn.ended_ms = now.wall_ms;
    if (is_refusal) spawn.failure_marks += REFUSAL;
    spawns.put(spawn);
  }
  if (record.length > 0) {
    children.put({
      key: children.keyOf({ number: parent.journal }, part.first_index + number - part.first_number),
      rank: parent.acknowledged + parent.failed,
      spawn_hash: part.spawn_hash,
      spawn_rank: spawn === undefined ? 0 : spawn.acknowledged + spawn.failed,
      marks: is_refusal ? ChildMark.is_refusal : 0,
      ...now.locate(record),
    });
  }
  if (endsWait(journals, group, parent, spawn)) workflows.wake(group, parent.id);
}

/** Whether the child that has just been counted was the last one for which a suspended parent waits. */
function endsWait(journals: Journals, group: LeaseGroup, parent: Parent, spawn: SpawnRow | undefined): boolean {
  const wait = journals.waitOf(group, parent.id);
  if (wait === undefined) return false;
  if (wait.kind === StepKind.join && isJoined(parent)) return true;
  const journal = { number: parent.journal };
  const entry = spawn && journals.find(journal, spawn.name_hash);
  if (spawn === undefined || entry === undefined || spawn.acknowledged + spawn.failed < entry.total) return false;
  if (entry.kind === StepKind.invoke) return entry.is_pending;
  return wait.kind === StepKind.join && journals.sections.awaited.list(journal, spawn.name_hash).length > 0;
}
