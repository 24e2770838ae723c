/**
 * This folder holds the replicated state of moves in their sources and targets
 * (docs/internals/stores.md#moving-partitions). This file applies the steps. Each names an epoch, so that a late or
 * repeated step cannot affect a later attempt.
 */

import { assert } from '../../../../errors.js';
import type { Init, MoveCommand } from '../../../../protocol/messages.js';
import { checkArgument } from '../../../../protocol/queues/errors.js';
import { waitingSendsOf } from '../../../features/forwarding/state/waiting_sends.js';
import { raisedCounter, renumberOutgoing, skipCounters } from '../../../features/restores/state/counter_floor.js';
import type { GroupPartitions } from '../../../host/partitions/state.js';
import type { CommandContext } from '../../../queue/command.js';
import type { Partition } from '../../../queue/partition.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { Arrival, outOfStep } from './arrival.js';
import { eventCountsOf } from './event_counts.js';
import type { MoveStates } from './moved_state.js';
import { adoptMovedState, resumeClock } from './moved_state.js';
import type { CopyId, Placements } from './placements.js';

/** What a step applies to. */
interface Subject {
  readonly id: CopyId;
  readonly features: MoveStates;
  readonly state: GroupPartitions;
  readonly placements: Placements;
  readonly partition: Partition | undefined;
  readonly now: CommandContext;
}

type ApplyMoveCommand = (command: MoveCommand, subject: Subject) => void;

const SOURCE_STEPS = {
  /** From here on, the partition refuses every other command. */
  freeze({ epoch }, { id, state, placements, now }) {
    if (placements.find(id)?.frozen_for === epoch) return;
    state.get(id.queue_uid, id.queue_id);
    const placement = placements.ensure(id);
    if (epoch <= placement.abandoned_epoch) throw outOfStep();
    placement.frozen_for = epoch;
    placement.frozen_at_ms = now.clock_ms;
  },
  /** The catalog has given up the moves up to this epoch. */
  thaw({ epoch }, { id, placements, partition, now }) {
    if (partition === undefined) return;
    const placement = placements.ensure(id);
    placement.abandoned_epoch = Math.max(placement.abandoned_epoch, epoch);
    if (placement.frozen_for === 0 || placement.frozen_for > epoch) return;
    placement.frozen_for = 0;
    resumeClock(partition, placement.frozen_at_ms, now.clock_ms);
  },
  /** Replaces the partition by a marker, because a newer copy serves. */
  drop({ moved_to }, { id, state, placements, partition, now }) {
    if (partition === undefined || moved_to === undefined) return;
    if (!placements.isSuspended(partition) || moved_to.epoch <= placements.ensure(id).epoch) throw outOfStep();
    Object.assign(placements.ensure(id), { moved_to, frozen_for: 0, is_unconfirmed: false });
    if (hasFeature(now.level, 'counts_of_moves')) placements.ensure(id).counts_at_departure = eventCountsOf(partition);
    state.remove(partition);
  },
} satisfies Record<string, ApplyMoveCommand>;

const TARGET_STEPS = {
  open({ move }, { id, state, placements, partition }) {
    const arrival = placements.arrival(id);
    const is_free = partition === undefined && placements.find(id) === undefined && !state.isClosed(id.queue_uid);
    checkArgument(move !== undefined && is_free, 'the target has used this partition number before');
    if (arrival === undefined || move.id > arrival.move.id) placements.addArrival(new Arrival(move));
    else if (move.epoch > arrival.move.epoch) arrival.restart(move);
    else if (move.epoch < arrival.move.epoch) throw outOfStep();
  },
  records: (command, subject) => arrivalOf(command, subject).addRecords(command, subject.now),
  state: (command, subject) => arrivalOf(command, subject).addState(command),
  complete: (command, subject) => arrivalOf(command, subject).finish(command),
  /** The catalog has switched to this copy. */
  activate({ epoch }, { id, features, placements, now }) {
    const arrival = placements.arrival(id);
    if (arrival?.move.epoch !== epoch || arrival.complete === null) return;
    placements.removeArrival(id);
    placements.ensure(id).epoch = epoch;
    if (hasFeature(now.level, 'counts_of_moves')) {
      placements.ensure(id).counts_at_arrival = eventCountsOf(arrival.complete.partition);
    }
    adoptMovedState(features, arrival.complete);
  },
  discard({ epoch }, { id, placements }) {
    if ((placements.arrival(id)?.move.epoch ?? 0) <= epoch) placements.removeArrival(id);
  },
} satisfies Record<string, ApplyMoveCommand>;

const RESTORE_STEPS = {
  /** Stops a copy that the catalog does not list. */
  suspend(_, { id, placements, partition }) {
    if (partition !== undefined) placements.ensure(id).is_unconfirmed = true;
  },
  /** The catalog lists this copy with this epoch. */
  confirm({ epoch }, { id, state, placements, partition }) {
    if (partition === undefined) return;
    const placement = placements.ensure(id);
    placement.is_unconfirmed = false;
    placement.pause_groups = [];
    if (epoch <= placement.epoch) return;
    placement.epoch = epoch;
    skipLostNumbers(state, id);
  },
  /** The catalog lists a moved partition here. Only with `config` may it start empty. */
  create({ epoch, config }, { id, state, placements, partition }) {
    if (partition !== undefined || state.isClosed(id.queue_uid)) return;
    if (placements.arrival(id) ?? placements.find(id)?.moved_to) throw placements.refusalOf(id);
    if (config?.queue !== undefined) state.checkCluster(config.queue.cluster_id);
    Object.assign(placements.ensure(id), { epoch, is_missing: config === undefined });
    if (config !== undefined) state.install(id.queue_id, config, 0);
    skipLostNumbers(state, id);
  },
} satisfies Record<string, ApplyMoveCommand>;

const STEPS = { ...SOURCE_STEPS, ...TARGET_STEPS, ...RESTORE_STEPS };
const STEP_BY_NAME: ReadonlyMap<string, ApplyMoveCommand> = new Map(Object.entries(STEPS));

/** The fields of a `MoveCommand`, with the name of a known step. */
export type MoveStep = Init<MoveCommand> & { readonly step: keyof typeof STEPS };

/** Applies a step. Throws QueueError if the state refuses it. */
export function applyMoveStep(features: MoveStates, id: CopyId, command: MoveCommand, now: CommandContext): void {
  const [step, state] = [STEP_BY_NAME.get(command.step), features.partitions];
  assert(step !== undefined, 'the step of a move is known');
  const partition = state.find(id.queue_uid, id.queue_id);
  step(command, { id, features, state, placements: state.placements, partition, now });
}

/** Whether a step lets a partition take sends again. A restore that keeps later sends must apply it too. */
export function resumesService(command: MoveCommand | undefined): boolean {
  return command !== undefined && ['thaw', 'activate', 'confirm', 'create'].includes(command.step);
}

/** A copy that replaces a lost one must not repeat its ids, lease numbers and numbers of forwarded messages. */
function skipLostNumbers(state: GroupPartitions, { queue_uid, queue_id }: CopyId): void {
  const partition = state.find(queue_uid, queue_id);
  if (partition === undefined) return;
  state.change(partition, () => {
    skipCounters(partition, (counter) => raisedCounter(counter, state.wall_ms));
    if (hasFeature(state.level, 'stable_keys')) waitingSendsOf(partition).markMayHaveRun();
    if (hasFeature(state.level, 'renumbered_dead_letters')) renumberOutgoing(partition);
  });
}

function arrivalOf({ epoch }: MoveCommand, { id, placements }: Subject): Arrival {
  const arrival = placements.arrival(id);
  if (arrival?.move.epoch !== epoch) throw outOfStep();
  return arrival;
}
