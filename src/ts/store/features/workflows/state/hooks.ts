/** Connects the workflows to the life cycle of their messages. ../../../queue/feature.ts describes each hook. */

import type { CommandContext } from '../../../queue/command.js';
import type { Ending, Hooks, Progress } from '../../../queue/feature.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { interrupt } from '../../../queue/settle.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { type Delivery, DeliveryState } from '../../../queue/tables/delivery.js';
import { LOST } from '../../../queue/tables/lease_numbers.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import type { Details } from '../../../queue/tables/outcomes.js';
import { firstKeyFrom } from '../../../queue/tables/row_table.js';
import { AbortState } from './aborts.js';
import { deferAbort } from './deferred_aborts.js';
import { WORKFLOWS } from './slot.js';
import { Workflows } from './state.js';

/** Returns the workflows of a partition, and creates them if necessary. */
export function useWorkflows(partition: Partition): Workflows {
  const existing = WORKFLOWS.of(partition);
  if (existing !== null) return existing;
  partition.useSparse().keeps_progress = true;
  const workflows = new Workflows(partition);
  return WORKFLOWS.attach(partition, workflows, new WorkflowHooks(partition, workflows));
}

/** Keeps the abort of a letter that moves to the dead-letter queue, or has moved, for as long as a journal would stay. */
export function keepAbortForReturn(partition: Partition, { aborts }: LeaseGroup, id: number): void {
  const abort = aborts?.rows.get(id);
  if (!abort?.awaits_redrive || !hasFeature(partition.level, 'aborts_of_moved_letters')) return;
  aborts?.rows.put({ ...abort, awaits_redrive: partition.wall_ms });
  useWorkflows(partition).forwarded_ms = partition.wall_ms;
}

class WorkflowHooks implements Hooks<LeaseGroup> {
  readonly sees_each_message = true;
  readonly #partition: Partition;
  readonly #workflows: Workflows;

  constructor(partition: Partition, workflows: Workflows) {
    this.#partition = partition;
    this.#workflows = workflows;
  }

  due(ref: MessageRef): void {
    if (this.#partition.has_filters) this.#workflows.reviewSkipped(ref);
  }

  /** The end of its last replaced child wakes a parent that must wait. */
  mayLease(group: LeaseGroup, id: number): boolean {
    return !this.#workflows.mustAwaitCleanUp(group, id);
  }

  leased(group: LeaseGroup, id: number): void {
    this.#workflows.leased(group, id);
  }

  progressOf(group: LeaseGroup, id: number): Progress | undefined {
    const { journals } = this.#workflows;
    const journal = journals.get(group, id);
    return journal && { has_begun: journal.entries > 0, reply_bytes: journals.replyBytes(group, id) };
  }

  /** A workflow that must undo its steps cannot succeed any more. It may get one more run, to begin the undos. */
  mayAcknowledge(group: LeaseGroup, delivery: Delivery, now: CommandContext): boolean {
    const { undos, journals } = this.#workflows;
    if (!undos.mustUndo(journals.get(group, delivery.id))) return true;
    if (delivery.state === DeliveryState.IN_FLIGHT && undos.takeRunAfterAck(group, delivery.id))
      interrupt(group, delivery, LOST, () => group.unsettled.wake(delivery, now.wall_ms));
    return false;
  }

  takeExtraRun(group: LeaseGroup, id: number): boolean {
    return this.#workflows.undos.takeExtraRun(group, id);
  }

  rejected(group: LeaseGroup, id: number, lease: number): void {
    this.#workflows.child_lifecycle.rejected(group, id, lease);
  }

  ended(group: LeaseGroup, id: number, ending: Ending, result: Details): void {
    this.#workflows.ended(group, id, ending, result);
  }

  caughtAbortOf(group: LeaseGroup, id: number): 'pending' | 'caught' | undefined {
    const state = this.#workflows.aborts.stateOf(group, id);
    if (state === AbortState.none) return undefined;
    return state === AbortState.caught ? 'caught' : 'pending';
  }

  dropCaughtAbort(group: LeaseGroup, id: number): boolean {
    return this.#workflows.aborts.forget(group, id);
  }

  /** A parent may wait for its children first. After the first undo, an ack would claim work that has been reversed. */
  aborting(group: LeaseGroup, delivery: Delivery, may_wait: boolean): 'waits' | 'refuses_late_ack' | undefined {
    if (may_wait && deferAbort(group, delivery)) return 'waits';
    const { undos, journals } = this.#workflows;
    return undos.isUndoing(journals.get(group, delivery.id)) ? 'refuses_late_ack' : undefined;
  }

  returning(group: LeaseGroup, id: number): void {
    this.#workflows.redriven(group, id);
  }

  reopened(id: number): void {
    this.#workflows.countHistory(id);
  }

  redriven(group: LeaseGroup, id: number): void {
    if (hasFeature(this.#partition.level, 'lasting_aborts') && group.isAbortRequested(id))
      this.#workflows.aborts.redriven(group, id);
  }

  review(id: number): void {
    this.#workflows.review(id);
  }

  removed({ position }: MessageRef): void {
    this.#workflows.history.positions.delete(position);
  }

  firstIdFrom(id: number): number {
    return firstKeyFrom(this.#workflows.tablesById(), id);
  }
}
