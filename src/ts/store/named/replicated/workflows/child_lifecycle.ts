/** Decides what a parent learns when its child ends, dies or is redriven, and applies the parent's aborts. */
import { hasFeature } from '../../../../common/queue_api/feature_levels.js';
import type { AbortChildrenCommand, DropChildrenCommand } from '../../../../protocol/messages.js';
import { ResultNote } from '../../../../protocol/queues/methods.js';
import { type ChildEnding, ChildState } from '../../../../protocol/queues/workflows.js';
import type { CommandContext } from '../leases/command.js';
import { redriveAborted } from '../leases/control/abort.js';
import type { LeaseGroup } from '../leases/lease_group.js';
import type { RecordLocation } from '../leases/message_ref.js';
import { type Details, NO_DETAILS } from '../leases/outcomes.js';
import type { Partition } from '../leases/partition.js';
import { isUnfinished } from '../leases/unfinished.js';
import { type Child, ChildAbort, type Children, type StoppedChild } from './children.js';
import type { Workflows } from './state.js';

/** Keeps the `Children` of a partition in step with their messages. It has no state of its own. */
export class ChildLifecycle {
  readonly #partition: Partition;
  readonly #workflows: Workflows;
  readonly #children: Children;

  constructor(partition: Partition, workflows: Workflows) {
    this.#partition = partition;
    this.#workflows = workflows;
    this.#children = workflows.children;
  }

  /** Notes that a group has finished a message. */
  ended(group: LeaseGroup, id: number, ending: ChildEnding, result: Details): void {
    const children = this.#children;
    const child = children.get(id);
    if (child?.group_id !== group.entry.group_id) return;
    // Only a replay of the dead letter has been discarded.
    if (children.isDead(id) && (ending === 'purged' || ending === 'expired')) return;
    const details = detailsOf(group, id, ending, result);
    if (ending === 'dead_lettered' && hasFeature(this.#partition.level, 'dead_children')) {
      const dead = { ...child, forwarded_ms: 0, as_parent: 0 };
      if (child.waits_if_dead === 1) {
        children.stop(dead);
        children.report(dead, ChildState.dead);
      } else this.#fail(dead, details);
    } else if (child.abort === ChildAbort.replaced) {
      this.#endReplaced(group, { as_parent: 0, ...child, forwarded_ms: 0 }, ending);
    } else children.end(child, ending, details);
  }

  /** Notes that a dead letter is about to join the backlog. */
  redriven(group: LeaseGroup, id: number): void {
    const child = this.#children.stopped.get(id);
    if (child?.group_id !== group.entry.group_id) return;
    this.#children.resume(child);
    this.#children.report(child, ChildState.redriven);
  }

  /** Notes that a dead letter moves to the dead-letter queue. Returns whether it is a child. */
  forwarded(group: LeaseGroup, id: number): boolean {
    const child = this.#children.stopped.get(id);
    if (child?.group_id !== group.entry.group_id) return false;
    this.#children.stop({ ...child, forwarded_ms: this.#partition.wall_ms });
    return true;
  }

  /** Ends a child if its message is gone, as after a purge or the drop of a dead letter. */
  review(id: number): void {
    const children = this.#children;
    const child = children.get(id);
    if (child === undefined) return;
    const group = this.#partition.groups.get(child.group_id);
    if (group === undefined) {
      children.end(child, 'lost', NO_DETAILS);
      return;
    }
    if (isUnfinished(this.#partition, group, id)) return;
    const stopped = children.stopped.get(id);
    if (stopped === undefined) this.#workflows.ended(group, id, 'purged');
    else if (stopped.as_parent === 0 && group.dead.firstWithId(id) !== undefined) return;
    else if (child.abort === ChildAbort.replaced) this.#endReplaced(group, stopped, 'aborted');
    else if (!this.#mayReturn(stopped)) children.end(child, 'dead_lettered', this.#lastErrorOf(child));
  }

  /** Gives their outcomes to awaited children that have left the dead-letter queue, and returns their number. */
  drop({ ids, through_ms }: DropChildrenCommand): number {
    const { stopped, awaited_elsewhere } = this.#children;
    let count = 0;
    for (const id of ids) {
      const child = awaited_elsewhere.has(id) ? stopped.get(id) : undefined;
      if (child === undefined || child.forwarded_ms > through_ms) continue;
      // The row stays, because a replay of the dead-letter queue can still bring the child back.
      this.#fail(child, this.#lastErrorOf(child));
      count += 1;
    }
    return count;
  }

  /** Like `drop`, for a child that the dead-letter queue may still have. */
  giveUp(group: LeaseGroup, id: number): void {
    if (this.#children.stopped.get(id)?.group_id === group.entry.group_id)
      this.drop({ ids: [id], through_ms: Number.POSITIVE_INFINITY });
  }

  /** Whether a message is a child whose replacement waits for its end. */
  isReplaced(group: LeaseGroup, id: number): boolean {
    const child = this.#children.get(id);
    return child?.group_id === group.entry.group_id && child.abort === ChildAbort.replaced;
  }

  /** Whether `abort` would change a child. */
  needsAbort(id: number, is_replaced: boolean): boolean {
    const child = this.#children.get(id);
    const group = child && this.#partition.groups.get(child.group_id);
    if (child === undefined || group === undefined) return false;
    if (is_replaced && child.abort < ChildAbort.replaced) return true;
    return isUnfinished(this.#partition, group, id)
      ? !group.isAbortRequested(id)
      : this.#children.isDead(id) && child.abort === ChildAbort.none;
  }

  /** Aborts children, and returns their number. A dead letter is only marked, unless it is replaced. */
  abort({ ids, reason, are_replaced }: AbortChildrenCommand, now: CommandContext): number {
    const children = this.#children;
    const location = now.locate(reason);
    let count = 0;
    for (const id of ids) {
      const [child, stopped] = [children.get(id), children.stopped.get(id)];
      if (child === undefined || !this.needsAbort(id, are_replaced)) continue;
      const abort = Math.max(child.abort, are_replaced ? ChildAbort.replaced : ChildAbort.parent_aborted);
      if (stopped !== undefined) children.stop({ ...stopped, abort });
      else if (are_replaced) children.resume({ ...child, abort });
      this.#abortMessage(child, location, are_replaced, now);
      if (are_replaced) this.review(id);
      count += 1;
    }
    return count;
  }

  /** Aborts a redriven child whose abort has missed it in the dead-letter queue, or that must not clean up any more. */
  abortAgain(group: LeaseGroup, id: number): void {
    const child = this.#children.unfinished.get(id);
    if (child?.group_id !== group.entry.group_id || child.abort === ChildAbort.none) return;
    const is_forced = child.abort === ChildAbort.forced;
    if (is_forced || !group.isAbortRequested(id))
      this.#partition.useControl().abort(id, this.#partition.laneGroup(child.group_id), null, is_forced);
  }

  #abortMessage({ key: id, group_id }: Child, reason: RecordLocation, is_replaced: boolean, now: CommandContext): void {
    const partition = this.#partition;
    const [group, control] = [partition.laneGroup(group_id), partition.useControl()];
    if (isUnfinished(partition, group, id)) {
      if (!group.isAbortRequested(id)) control.abort(id, group, reason);
    } else if (this.#children.isDead(id)) {
      const is_here = group.dead.firstWithId(id) !== undefined;
      // Nothing would remove the mark of a message that has left the partition. `abortAgain` covers its return.
      if (is_here || partition.copiesOf(id).length > 0) control.of(group).markDead(id, reason);
      if (is_here && is_replaced && partition.settings.dead_letter_queue === '') redriveAborted(group, id, now);
    }
  }

  /** Reports a dead letter as the outcome of its child. A restored parent may still count a later result. */
  #fail(child: StoppedChild, details: Details): void {
    this.#children.stop({ ...child, waits_if_dead: 0 });
    this.#children.report(child, ChildState.failed, 'dead_lettered', details);
  }

  /** A replaced child ends after its own children, because their clean-ups could undo the new work too. */
  #endReplaced(group: LeaseGroup, child: StoppedChild, ending: ChildEnding): void {
    const { spawned, journals, children } = this.#workflows;
    const as_parent = child.as_parent || (journals.get(group, child.key)?.parent ?? 0);
    if (child.as_parent === 0) for (const part of spawned.partsOf(as_parent)) spawned.replace(part);
    if (spawned.statsOf(as_parent).replaced > 0) {
      children.stop({ ...child, as_parent });
      return;
    }
    children.end(child, ending, NO_DETAILS);
    if (this.#mayReturn(child)) children.stop({ ...child, as_parent: 0, abort: ChildAbort.forced });
  }

  #mayReturn({ forwarded_ms }: StoppedChild): boolean {
    return forwarded_ms > 0 && forwarded_ms > this.#workflows.released_ms;
  }

  /** The last error of a child whose dead letter is gone, if the history still has that. */
  #lastErrorOf({ key: id, group_id }: Child): Details {
    const partition = this.#partition;
    const failure = partition.groups.has(group_id) && partition.laneGroup(group_id).outcomes.failures(id).at(-1);
    return failure ? { location: failure.location, note: ResultNote.STORED } : NO_DETAILS;
  }
}

/** The result of a message that has just been acknowledged, or the reason for which it has just failed. */
function detailsOf({ control, dead, reasons }: LeaseGroup, id: number, ending: ChildEnding, result: Details): Details {
  if (ending === 'acknowledged') return result;
  const reason = ending === 'dead_lettered' ? reasons.get(dead.last_position) : control?.aborts.get(id);
  // The note tells an expired lease, which has no record, from a reason that the parent must not see.
  return { location: reason ?? null, note: ending === 'dead_lettered' ? ResultNote.STORED : ResultNote.NONE };
}
