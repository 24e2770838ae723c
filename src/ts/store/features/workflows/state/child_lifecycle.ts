/**
 * The life of a workflow's child, as the child's own partition sees it. A *child* is a message that a workflow, its
 * *parent*, has spawned. The parent may be in another partition, and learns about the child only through *notices*.
 *
 * Normally a child is `unfinished` from its arrival, and its handler acknowledges it. Its row in `Children` is then
 * replaced by an `ended` notice with the result. Only the lease group that the parent has named counts: what other
 * groups do with the same message changes nothing here.
 *
 * Two things prolong a child's life, both from feature level 7 on. A dead letter may be redriven, so its row stays. And
 * a redrive of the parent from an earlier step *replaces* the children of the later steps. A replaced child is aborted,
 * and the parent does not run again until that child and all its descendants have ended, because their clean-ups could
 * undo the new work.
 *
 * | Phase             | Event                                                      | Next phase        | Notice     |
 * |-------------------|------------------------------------------------------------|-------------------|------------|
 * | unfinished        | It is acknowledged, aborted or purged, or expires.         | ended             | `ended`    |
 * |                   | Any of these happens to a replaced child.                  | awaiting_children | none       |
 * |                   | It becomes a dead letter, and lacks `waits_if_dead`.       | dead              | `failed`   |
 * |                   | It becomes a dead letter, and has `waits_if_dead`.         | dead              | `dead`     |
 * |                   | It becomes a dead letter below feature level 7.            | ended             | `ended`    |
 * | dead              | It is redriven.                                            | unfinished        | `redriven` |
 * |                   | It moves to the dead-letter queue (`forwarded`).           | dead              | none       |
 * |                   | The parent stops waiting for it (`drop`, `giveUp`).        | dead              | `failed`   |
 * |                   | Its dead letter goes during a replay (`review`, level 8).  | unfinished        | `redriven` |
 * |                   | A replay of its message is purged or expires.              | dead              | none       |
 * |                   | A replay of its message ends in another way.               | see rows 1 to 5   |            |
 * |                   | Its dead letter is gone, and cannot return (`review`).     | ended             | `ended`    |
 * |                   | It is replaced, and its group has no dead letter of it.    | awaiting_children | none       |
 * |                   | It is replaced, and `#abortMessage` redrives it.           | unfinished        | `redriven` |
 * | awaiting_children | Its own children have all ended. This may be true at once. | ended             | `ended`    |
 * |                   | The same, while the dead-letter queue may still have it.   | dead, and forced  | `ended`    |
 * |                   | It is redriven.                                            | unfinished        | `redriven` |
 * | any               | Its lease group is deleted, and its outcome is `lost`.     | ended             | `ended`    |
 *
 * A parent that is about to undo steps replaces its children too. If such a child is acknowledged, it ends like one that
 * is not replaced.
 *
 * A child has `waits_if_dead` if its parent waits for a redrive, instead of taking a dead letter for the outcome. With
 * `fails_if_refused`, that does not apply to a refusal.
 * The parent counts the first `ended` or `failed` notice as the child's outcome. After `failed` it still remembers the
 * child, so that an abort can reach it and a later ack can count (join_repairs.ts). `dead` and `redriven` change no count.
 *
 * Beside its phase, a child has a `ChildAbort`, which only rises: `none`, `parent_aborted`, `replaced`, `forced`.
 * A *forced* child is a replaced one whose end has been reported while it was in the dead-letter queue. If it returns, it
 * is aborted without a clean-up. `Children.report` drops all its further notices.
 */

import type { AbortChildrenCommand, DropChildrenCommand } from '../../../../protocol/messages.js';
import { ResultNote } from '../../../../protocol/queues/methods.js';
import { type ChildEnding, ChildState } from '../../../../protocol/queues/workflows.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import type { RecordLocation } from '../../../queue/tables/message_ref.js';
import { type Details, NO_DETAILS } from '../../../queue/tables/outcomes.js';
import { hasOpenUndos } from '../../../queue/tables/undo_marks.js';
import { isUnfinished } from '../../../queue/unfinished.js';
import { abortDead, abortUnsettled, redriveAborted, redriveForFinalStep, staysInGroup } from './abort_requests.js';
import { type Child, ChildAbort, ChildFlag, type Children, type StoppedChild } from './children.js';
import type { Workflows } from './state.js';

/**
 * The phase of a child, which follows from its row. An `unfinished` child is in `Children.unfinished`, and an `ended` one
 * has no row. The other two are in `Children.stopped`, where only `awaiting_children` has an `as_parent`: the key under
 * which the partition knows the child as a parent.
 */
type ChildPhase = 'unfinished' | 'dead' | 'awaiting_children' | 'ended';

/** Moves the children of a partition from phase to phase. Their state is in `Children`, and this class has none. */
export class ChildLifecycle {
  readonly #partition: Partition;
  readonly #workflows: Workflows;
  readonly #children: Children;

  constructor(partition: Partition, workflows: Workflows) {
    this.#partition = partition;
    this.#workflows = workflows;
    this.#children = workflows.children;
  }

  // What happens to a child's message. These methods ignore a message that is no child of that group.

  /** Notes that a group has finished a message. `result` is that of an ack. */
  ended(group: LeaseGroup, id: number, ending: ChildEnding, result: Details): void {
    const children = this.#children;
    const child = children.get(id);
    if (child?.group_id !== group.entry.group_id) return;
    const { undos, journals } = this.#workflows;
    // The lease may have expired between the last undo and the nack.
    if (ending === 'dead_lettered' && undos.of(journals.get(group, id))?.is_done) child.flags |= ChildFlag.is_refused;
    const keeps_ack = ending === 'acknowledged' && (child.flags & ChildFlag.keeps_ack) !== 0;
    // Only a replay of the message has been discarded. The dead letter may still be redriven.
    if ((ending === 'purged' || ending === 'expired') && this.#phaseOf(id) === 'dead') return;
    if (
      ending !== 'dead_lettered' &&
      hasFeature(this.#partition.level, 'deferred_aborts') &&
      undos.isTooLate(group, id)
    )
      child.flags |= ChildFlag.is_final;
    // Its parent takes this end for a refusal, and undoes the steps on which the child relies.
    if ((ending === 'purged' || ending === 'expired') && child.flags & ChildFlag.fails_if_refused)
      this.#partition.useSparse().of(this.#partition.laneGroup(child.group_id)).aborts.excludeFromReplays(id);
    const details = detailsOf(group, id, ending, result);
    if (ending === 'dead_lettered' && hasFeature(this.#partition.level, 'dead_children')) {
      this.#becomeDead(child, details);
    } else if (child.abort === ChildAbort.replaced && !keeps_ack) {
      // A child that is already awaiting its children has a row of `stopped`, whose `as_parent` overrides the 0.
      this.#endReplaced(group, { as_parent: 0, ...child, forwarded_ms: 0 }, ending);
    } else children.end(child, ending, details);
  }

  /** Tells the parent once that a child or one of its descendants has begun a step with an undo. */
  reportUndo(group: LeaseGroup, id: number): void {
    const children = this.#children;
    const child = children.get(id);
    if (child?.group_id !== group.entry.group_id || child.flags & ChildFlag.had_undo) return;
    const flags = child.flags | ChildFlag.had_undo;
    const stopped = children.stopped.get(id);
    if (stopped === undefined) children.resume({ ...child, flags });
    else children.stop({ ...stopped, flags });
    // These two states repeat what the parent knows.
    children.report({ ...child, flags }, children.isDead(id) ? ChildState.dead : ChildState.redriven);
  }

  /** Notes that a worker is about to make a dead letter under a lease. That is a refusal, unless it has said otherwise. */
  rejected(group: LeaseGroup, id: number, lease: number): void {
    const child = this.#children.unfinished.get(id);
    if (child?.group_id !== group.entry.group_id || !hasFeature(this.#partition.level, 'undos')) return;
    const { journals, undos } = this.#workflows;
    // Its parent must not undo steps for a child whose effects stay.
    if (undos.isTooLate(group, id)) return;
    const journal = journals.get(group, id);
    if (journal !== undefined && journals.sections.exhausted.get(journal)?.lease === lease) return;
    this.#children.unfinished.put({ ...child, flags: child.flags | ChildFlag.is_refused });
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

  /**
   * Ends a child if nothing keeps it alive any more. Callers use it after the events that do not call `ended`: a purge,
   * the drop of a dead letter, the deletion of a group, and the end of a replaced child's last own child.
   */
  review(id: number): void {
    const children = this.#children;
    const child = children.get(id);
    if (child === undefined) return;
    const group = this.#partition.groups.get(child.group_id);
    if (group === undefined) {
      children.end(child, 'lost', NO_DETAILS);
      return;
    }
    const stopped = children.stopped.get(id);
    if (isUnfinished(this.#partition, group, id)) {
      if (stopped !== undefined && this.#isOnlyReplayed(group, stopped)) this.redriven(group, id);
      return;
    }
    if (stopped === undefined) {
      // The child is `unfinished`, but its message is gone. This call ends its journal too, and comes back to `ended`.
      this.#workflows.ended(group, id, 'purged');
      return;
    }
    if (this.#phaseOf(id) === 'dead' && hasDeadLetter(group, id)) return;
    if (child.abort === ChildAbort.replaced) this.#endReplaced(group, stopped, 'aborted');
    else if (!this.#mayReturn(stopped)) children.end(child, 'dead_lettered', this.#lastErrorOf(child));
  }

  // The end of a parent's wait for a child in the dead-letter queue.

  /**
   * Reports children as failed that have left the dead-letter queue without a redrive, and returns their number. It
   * changes only those for which their parents still wait, and which moved there at or before `through_ms`.
   */
  drop({ ids, through_ms }: DropChildrenCommand): number {
    // `Children` derives this set from its rows: the forwarded children that have `waits_if_dead`, and are not replaced.
    const { stopped, awaited_elsewhere } = this.#children;
    let count = 0;
    for (const id of ids) {
      const child = awaited_elsewhere.has(id) ? stopped.get(id) : undefined;
      if (child === undefined || child.forwarded_ms > through_ms) continue;
      // The row stays, because a replay of the dead-letter queue can still bring the child back.
      this.#reportFailure(child, this.#lastErrorOf(child));
      count += 1;
    }
    return count;
  }

  /** Like `drop`, after an operator has forced the abort of a child that the dead-letter queue may still have. */
  giveUp(group: LeaseGroup, id: number): void {
    if (this.#children.stopped.get(id)?.group_id === group.entry.group_id)
      this.drop({ ids: [id], through_ms: Number.POSITIVE_INFINITY });
  }

  // Aborts that come from the parent.

  /** Whether a message is a child whose replacement waits for its end. */
  isReplaced(group: LeaseGroup, id: number): boolean {
    const child = this.#children.get(id);
    return child?.group_id === group.entry.group_id && child.abort === ChildAbort.replaced;
  }

  /** Whether `abort` would change a child. The parent's master repeats its request, and a repetition needs no command. */
  needsAbort(id: number, is_replaced: boolean): boolean {
    const child = this.#children.get(id);
    const group = child && this.#partition.groups.get(child.group_id);
    if (child === undefined || group === undefined) return false;
    if (is_replaced && child.abort < ChildAbort.replaced) return true;
    if (isUnfinished(this.#partition, group, id))
      return !group.isAbortRequested(id) && !this.#workflows.undos.isTooLate(group, id);
    return this.#phaseOf(id) === 'dead' && child.abort === ChildAbort.none;
  }

  /** Aborts children because their parent was aborted or has replaced them, and returns the number that it has changed. */
  abort({ ids, reason, are_replaced, keeps_acks }: AbortChildrenCommand, now: CommandContext): number {
    const children = this.#children;
    const location = now.locate(reason);
    let count = 0;
    for (const id of ids) {
      const child = children.get(id);
      if (child === undefined || !this.needsAbort(id, are_replaced)) continue;
      const abort = Math.max(child.abort, are_replaced ? ChildAbort.replaced : ChildAbort.parent_aborted);
      const stopped = children.stopped.get(id);
      // The child keeps its phase. An unfinished one records only a replacement, because its message has the abort.
      const flags = child.flags | (keeps_acks ? ChildFlag.keeps_ack : 0);
      if (stopped !== undefined) children.stop({ ...stopped, abort, flags });
      else if (are_replaced) children.resume({ ...child, abort, flags });
      this.#abortMessage(child, location, are_replaced, now);
      if (are_replaced) this.review(id);
      count += 1;
    }
    return count;
  }

  /** Aborts a redriven child if its abort came while it was in the dead-letter queue, or if it is forced. */
  abortAgain(group: LeaseGroup, id: number): void {
    const child = this.#children.unfinished.get(id);
    if (child?.group_id !== group.entry.group_id || child.abort === ChildAbort.none) return;
    const is_forced = child.abort === ChildAbort.forced;
    if (is_forced || !group.isAbortRequested(id))
      abortUnsettled(this.#partition, this.#partition.laneGroup(child.group_id), id, { reason: null, is_forced });
  }

  /**
   * Passes an abort on to a child's message. A dead letter is only marked, so that the abort applies after a redrive. A
   * replaced one is also redriven at once for its clean-up, unless the queue has a dead-letter queue. One with open undos
   * always is.
   */
  #abortMessage({ key: id, group_id }: Child, reason: RecordLocation, is_replaced: boolean, now: CommandContext): void {
    const partition = this.#partition;
    const group = partition.laneGroup(group_id);
    if (isUnfinished(partition, group, id)) {
      if (!group.isAbortRequested(id)) abortUnsettled(partition, group, id, { reason });
    } else if (this.#phaseOf(id) === 'dead') {
      if (this.#workflows.undos.isTooLate(group, id)) {
        // A parent that does not wait for the child has ended as aborted, so the final step must not run again by itself.
        if (is_replaced || !hasFeature(now.level, 'deferred_aborts')) redriveForFinalStep(partition, group, id, now);
        return;
      }
      const is_here = hasDeadLetter(group, id);
      const has_open_undos = hasOpenUndos(group, id);
      // Nothing would remove the mark of a message that has left the partition. `abortAgain` covers its return.
      if (is_here || partition.copiesOf(id).length > 0) abortDead(partition, group, id, { reason });
      if (is_here && (has_open_undos || (is_replaced && staysInGroup(partition, group, id))))
        redriveAborted(group, id, now);
    }
  }

  // The phases, and the transitions that several events have in common.

  #phaseOf(id: number): ChildPhase {
    const children = this.#children;
    if (children.unfinished.has(id)) return 'unfinished';
    if (children.isDead(id)) return 'dead';
    return children.stopped.has(id) ? 'awaiting_children' : 'ended';
  }

  /** Enters `dead`. The dead letter is the child's outcome, unless the parent has asked to wait for a redrive. */
  #becomeDead(child: Child, error: Details): void {
    const dead = { ...child, forwarded_ms: 0, as_parent: 0 };
    const refusal = ChildFlag.fails_if_refused | ChildFlag.is_refused;
    if (child.waits_if_dead === 1 && (child.flags & refusal) !== refusal) {
      this.#children.stop(dead);
      this.#children.report(dead, ChildState.dead);
    } else this.#reportFailure(dead, error);
  }

  /**
   * Reports a dead letter as the outcome of its child, which stays `dead`. Only a parent that is restored from a backup
   * may count a later result instead.
   */
  #reportFailure(child: StoppedChild, error: Details): void {
    this.#children.stop({ ...child, waits_if_dead: 0 });
    this.#children.report(child, ChildState.failed, 'dead_lettered', error);
  }

  /**
   * Enters `awaiting_children`, and replaces the child's own children. It leaves that phase as soon as none of them is
   * left, which is at once for most children, and otherwise in a later call from `review`.
   */
  #endReplaced(group: LeaseGroup, child: StoppedChild, ending: ChildEnding): void {
    const { spawned, journals, children } = this.#workflows;
    // This is 0 if the child has spawned nothing.
    const as_parent = child.as_parent || (journals.get(group, child.key)?.parent ?? 0);
    if (child.as_parent === 0) for (const part of spawned.partsOf(as_parent)) spawned.replace(part);
    if (spawned.statsOf(as_parent).replaced > 0) {
      children.stop({ ...child, as_parent });
      return;
    }
    children.end(child, ending, NO_DETAILS);
    if (this.#mayReturn(child)) children.stop({ ...child, as_parent: 0, abort: ChildAbort.forced });
  }

  /** Whether a dead child whose message is unfinished has no dead letter any more. Its replay then counts as its redrive. */
  #isOnlyReplayed(group: LeaseGroup, child: StoppedChild): boolean {
    if (!hasFeature(this.#partition.level, 'replayed_children') || this.#phaseOf(child.key) !== 'dead') return false;
    return !this.#mayReturn(child) && !hasDeadLetter(group, child.key);
  }

  /** Whether the dead-letter queue may still have a child. It has none that moved there up to `released_ms`. */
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

/** Whether a group has a message among its own dead letters, as opposed to those in the dead-letter queue. */
function hasDeadLetter({ dead }: LeaseGroup, id: number): boolean {
  return dead.firstWithId(id) !== undefined;
}

/** The result of a message that has just been acknowledged, or the reason for which it has just failed. */
function detailsOf({ aborts, dead, reasons }: LeaseGroup, id: number, ending: ChildEnding, result: Details): Details {
  // The value of a batch handler belongs to none of its messages, and must not fail an invoke.
  if (ending === 'acknowledged') return result.note === ResultNote.NOT_KEPT ? NO_DETAILS : result;
  const reason = ending === 'dead_lettered' ? reasons.get(dead.last_position) : aborts?.rows.get(id);
  // A dead letter has no reason if its last lease expired, and `STORED` without a location tells the parent so. If the
  // parent may not see the child's details, `Children.report` removes the note too.
  return { location: reason ?? null, note: ending === 'dead_lettered' ? ResultNote.STORED : ResultNote.NONE };
}
