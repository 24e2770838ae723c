/**
 * This folder holds the replicated state of the partitions of named queues: their messages, and the leases, retries and
 * dead letters of their groups (docs/internals/named-queues.md). Like the whole state machine, it is deterministic.
 * ../../master/methods/ serves requests and proposes the commands. This file applies them.
 */

import { viewOf } from '../../../common/encoding/data_view.js';
import { assert } from '../../../errors.js';
import {
  type CarryCommand,
  decode,
  type PartitionCommand,
  type PurgeCommand,
  type ReplayGroupCommand,
} from '../../../protocol/messages.js';
import { historyCutError, QueueError, undosPendingError } from '../../../protocol/queues/errors.js';
import { isWait } from '../../../protocol/queues/workflows.js';
import { applyMoveStep } from '../../cluster/moves/state/apply.js';
import { applyAbort } from '../../features/aborts/state/abort.js';
import { endMessages } from '../../features/aborts/state/end_messages.js';
import { replacedError } from '../../features/dedup/state/replacements.js';
import { type AckOutcomes, ackWithSends } from '../../features/forwarding/state/ack_with_sends.js';
import { currentCut } from '../../features/history/state/history.js';
import { applyControls, type ControlsResult } from '../../features/outbox/state/controls.js';
import { removeDeadLetters } from '../../features/replays/state/dead_letters.js';
import { endWaits } from '../../features/reschedule/state/pending_waits.js';
import { rescheduleMessage } from '../../features/reschedule/state/reschedule.js';
import { startAtFloor } from '../../features/restores/state/counter_floor.js';
import { applyReturn } from '../../features/returns/state/returns.js';
import { applyScheduleCommand, applyScheduledSend } from '../../features/schedules/state/apply.js';
import { applyTimeReset } from '../../features/time/state/reset.js';
import type { StepResult } from '../../features/workflows/state/journal_writer.js';
import { applyContinue } from '../../features/workflows/state/restarts.js';
import { applySignal } from '../../features/workflows/state/signals.js';
import { countChildren } from '../../features/workflows/state/spawns.js';
import { applyStepAndStart } from '../../features/workflows/state/start_records.js';
import { applyFailure, applyStep } from '../../features/workflows/state/steps.js';
import { applyUndo, type UndoResult } from '../../features/workflows/state/undo_command.js';
import { applyWait } from '../../features/workflows/state/waits.js';
import {
  type CommandContext,
  HALF_SPEED,
  PARTITION_FORMAT,
  type StampedCommand,
  slowestWallMs,
} from '../../queue/command.js';
import { grantLeases, type LeaseGrant } from '../../queue/grant.js';
import { LaneGroup } from '../../queue/lanes/lane_group.js';
import type { LeaseGroup } from '../../queue/lease_group.js';
import { STEP_MESSAGES_MAX } from '../../queue/limits.js';
import type { Partition } from '../../queue/partition.js';
import { purgeGroup } from '../../queue/purge.js';
import { type Purged, purgeMatching, purgeOnce } from '../../queue/purge_matching.js';
import { endDueTimers, settleLeases } from '../../queue/settle.js';
import { StepBudget } from '../../queue/step_budget.js';
import { hasFeature, levelOf } from '../../queue/stored_levels.js';
import { notingPurge } from '../../queue/tables/last_purge.js';
import { groupWithOpenUndos, removablePositions } from '../../queue/tables/sparing.js';
import { itemChecksum } from '../../shared/item_checksum.js';
import type { StepCounts } from '../changes/records.js';
import type { Feature } from '../state/feature.js';
import type { GroupState } from '../state/group_state.js';
import type { StoreStateMachine } from '../state/state_machine.js';
import { appendMessages, type StoredSend } from './append.js';
import { refuseNewWork } from './seal.js';
import { GroupPartitions } from './state.js';
import { type Expired, tick } from './tick.js';

/** What the proposer receives for each operation of a `PartitionCommand`. A refused command gives a QueueError. */
export interface PartitionResults {
  readonly install: null;
  readonly close: null;
  readonly reset_time: null;
  readonly move: null;
  readonly carry: null;
  readonly send: StoredSend;
  readonly lease: readonly LeaseGrant[];
  readonly settle: boolean[];
  readonly ack_with_sends: AckOutcomes;
  readonly controls: ControlsResult;
  readonly tick: Expired;
  readonly purge_matching: Purged;
  readonly step: StepResult;
  readonly fail_step: StepResult;
  readonly continue_as_new: StepResult;
  readonly undo: UndoResult;
  readonly release_journals: null;
  /** False if the step was refused. */
  readonly share: boolean;
  /** 1 if the command created a schedule. */
  readonly schedule: number;
  /** The others give the number of affected messages. */
  readonly dead_letters: number;
  readonly reschedule: number;
  readonly abort: number;
  readonly end_messages: number;
  readonly signal: number;
  readonly children_ended: number;
  readonly notices_sent: number;
  readonly abort_children: number;
  readonly drop_children: number;
  readonly returns: number;
  readonly replay: number;
  readonly purge: number;
  readonly cancel: number;
  readonly forced_cancel: number;
  readonly forwarded: number;
  readonly drop_sends: number;
  readonly delete_source: number;
  readonly forget_source: number;
}

/** Is told about changes of the partitions, on every replica. Its methods must not throw or propose. */
export interface PartitionListener {
  /** Called after each command. `stamped_by` is the id of the process that proposed it. */
  applied(paxos_group: number, stamped_by: number, queue_uid: number, queue_id: number): void;
  /** Called after a checkpoint has replaced the partitions of a Paxos group. */
  restored(paxos_group: number): void;
  /** Called after the restore hold of a Paxos group has ended. */
  resumed(paxos_group: number): void;
}

type Result = PartitionResults[keyof PartitionResults];

/** Registers the partition command and its snapshot sections. */
export const PARTITIONS_FEATURE: Feature<GroupPartitions, StampedCommand> = {
  level: levelOf('named_queues'),
  commands: [{ apply: applyStamped, ...PARTITION_FORMAT }],
  sections: {
    partitions: ({ features: { partitions } }) => (partitions.has_lanes ? [] : partitions.encode()),
    lane_partitions: ({ features: { partitions } }) => (partitions.has_lanes ? partitions.encode() : []),
    placements: ({ features: { partitions } }) => partitions.placements.encode(),
  },
  decode: (sections) =>
    GroupPartitions.decode(
      sections.get('lane_partitions') ?? sections.get('partitions'),
      sections.has('lane_partitions'),
      sections.get('placements'),
    ),
  restored: ({ id }, machine) => machine.partition_listener?.restored(id),
};

/** Advances a Paxos group's clocks to the times of a command, and returns the command's context. */
export function beginCommand(
  stamped: StampedCommand,
  paxos_group: GroupState,
  instance: number,
  offset: number,
): CommandContext {
  const { body, body_offset } = stamped;
  const state = paxos_group.features.partitions;
  const clock_ms = Math.max(state.clock_ms, stamped.clock_ms);
  if (stamped.wall_ms === HALF_SPEED && hasFeature(stamped.level, 'time_resets'))
    state.wall_ms = slowestWallMs(state, clock_ms);
  state.clock_ms = clock_ms;
  state.wall_ms = Math.max(state.wall_ms, stamped.wall_ms, 1);
  paxos_group.timeline.note(instance, stamped.wall_ms, body_offset + body.length);
  state.level = stamped.level;
  if (hasFeature(stamped.level, 'lanes') && !state.has_lanes) state.upgrade();
  state.giveStableKeys();
  const budget = state.has_lanes ? state.budget : null;
  budget?.begin(instance);
  const view = viewOf(body);
  const { buffer: body_buffer, byteOffset: body_start } = body;
  return {
    level: stamped.level,
    budget,
    steps: () => budget?.steps ?? new StepBudget(STEP_MESSAGES_MAX),
    clock_ms: state.clock_ms,
    wall_ms: state.wall_ms,
    restore_hold: paxos_group.features.last_restore.hold,
    locate({ buffer, byteOffset, length }) {
      assert(buffer === body_buffer, 'a decoded field is a view of its command');
      const start = byteOffset - body_start;
      const checksum = itemChecksum(view, start, start + length);
      return { instance, offset: offset + body_offset + start, length, checksum };
    },
  };
}

function applyStamped(
  stamped: StampedCommand,
  paxos_group: GroupState,
  machine: StoreStateMachine,
  instance: number,
  offset: number,
): Result | QueueError {
  const state = paxos_group.features.partitions;
  const now = beginCommand(stamped, paxos_group, instance, offset);
  const command = decode('PartitionCommand', stamped.body);
  const { queue_uid, queue_id, install } = command;
  try {
    if (command.close) state.close(queue_uid);
    else if (command.reset_time !== undefined) applyTimeReset(paxos_group.features, command.reset_time);
    else if (command.move !== undefined) applyMoveStep(paxos_group.features, command, command.move, now);
    else if (install !== undefined) {
      state.install(queue_id, install, machine.queue(queue_id)?.index.lastCursor ?? 0);
      const partition = state.find(queue_uid, queue_id);
      if (partition !== undefined) state.change(partition, () => partition.shared?.catchUp(now.steps()));
    } else {
      const partition = state.get(queue_uid, queue_id);
      if (partition.queue.is_sealed) refuseNewWork(partition, command);
      now.budget?.serve(partition);
      const { features } = paxos_group;
      const run = (): Result => state.change(partition, () => applyToPartition(features, partition, command, now));
      const bulk = command.replay ?? command.purge ?? command.dead_letters ?? command.end_messages;
      const runBulk = (): StepCounts => state.change(partition, () => applyToGroup(partition, command, now));
      const change = (
        bulk ??
        command.reschedule ??
        command.abort ??
        command.signal ??
        command.returns ??
        command.forget_source ??
        command.drop_sends ??
        command
      ).change;
      if (change === undefined) return bulk ? runBulk().count : run();
      return features.changes.of(command.signal !== undefined).applyOnce(change, bulk ? runBulk : () => Number(run()));
    }
    startAtFloor(state.find(queue_uid, queue_id), paxos_group.features.counter_floor);
    return null;
  } catch (error) {
    if (error instanceof QueueError) return error;
    throw error;
  } finally {
    // The command may have created a partition, thawed one, or brought one from another store.
    state.giveStableKeys();
    machine.partition_listener?.applied(paxos_group.id, stamped.stamped_by, queue_uid, queue_id);
  }
}

function applyToPartition(
  features: GroupState['features'],
  partition: Partition,
  command: PartitionCommand,
  now: CommandContext,
): Result {
  const { send, lease, settle, carry, purge_matching, reschedule } = command;
  const state = features.partitions;
  if (command.schedule !== undefined) return applyScheduleCommand(features, partition, command.schedule, now);
  if (send?.schedule !== undefined) return applyScheduledSend(features, partition, send, send.schedule, now);
  if (send !== undefined) return appendMessages(state, partition, send, now);
  if (command.tick !== undefined) return tick(partition, command.tick, now);
  if (command.share !== undefined) return partition.setShare(command.group_id, command.share);
  if (carry !== undefined) return relocate(partition, carry, now);
  if (command.cancel !== 0) return cancel(partition, command.cancel, false, now);
  if (command.forced_cancel !== 0) return cancel(partition, command.forced_cancel, true, now);
  const { forwarded, drop_sends, ack_with_sends, delete_source, forget_source } = command;
  if (forwarded?.target !== undefined)
    return partition.waiting_sends.removeThrough(forwarded.target, forwarded.through);
  if (drop_sends !== undefined) return partition.waiting_sends.drop(drop_sends);
  if (delete_source !== '') return Number(partition.durable_sources.delete(delete_source));
  if (forget_source !== undefined) return Number(partition.durable_sources.delete(forget_source.id));
  if (command.controls !== undefined) return applyControls(partition, command.controls, now);
  if (command.returns !== undefined) return applyReturn(partition, command.returns, now);
  if (command.abort !== undefined) return applyAbort(partition, command.group_id, command.abort, now);
  const { step, signal, children_ended, notices_sent, abort_children, release_journals } = command;
  if (command.undo !== undefined) return applyUndo(partition, partition.laneGroup(command.group_id), command.undo, now);
  if (step?.begin !== undefined)
    return applyStepAndStart(partition, partition.laneGroup(command.group_id), step, step.begin, now);
  if (step !== undefined)
    return (isWait(step.kind) ? applyWait : applyStep)(partition, partition.laneGroup(command.group_id), step, now);
  if (command.fail_step !== undefined)
    return applyFailure(partition, partition.laneGroup(command.group_id), command.fail_step, now);
  if (command.continue_as_new !== undefined)
    return applyContinue(partition, partition.laneGroup(command.group_id), command.continue_as_new, now);
  if (signal !== undefined) return applySignal(partition, signal, now);
  if (children_ended !== undefined) return countChildren(partition, children_ended, now);
  if (notices_sent !== undefined) return partition.control?.workflows?.children.removeNotices(notices_sent) ?? 0;
  if (abort_children !== undefined)
    return partition.control?.workflows?.child_lifecycle.abort(abort_children, now) ?? 0;
  if (command.drop_children !== undefined)
    return partition.control?.workflows?.child_lifecycle.drop(command.drop_children) ?? 0;
  if (release_journals !== 0) {
    // The master may have computed the instant before the time was set back.
    partition.control?.workflows?.releaseJournals(Math.min(release_journals, now.wall_ms));
    return null;
  }
  if (reschedule?.id === 0) return endWaits(partition, reschedule.waits, now);
  if (reschedule !== undefined) return rescheduleMessage(partition, reschedule, command.group_id, now);
  const group = partition.group(command.group_id);
  if (lease !== undefined) {
    // At level 3, the group's timers go first, because they share their steps with the due messages.
    if (partition.has_lanes) endDueTimers(group, now);
    partition.releaseDue(now);
    endDueTimers(group, now);
    return grantLeases(group, lease, now, state.hasSpaceAt(now.level));
  }
  if (settle?.settlement !== undefined) return settleLeases(group, settle.settlement, settle.jitter_seed, now);
  if (ack_with_sends !== undefined)
    return ackWithSends(partition.waiting_sends, group, ack_with_sends, now, state.hasSpaceAt(now.level));
  assert(purge_matching !== undefined, 'a partition command has an operation');
  return purgeOnce(features.changes, partition, partition.laneGroup(command.group_id), purge_matching, now.steps());
}

/** Applies a command for many messages. Each may leave out workflows, which only its record counts. */
function applyToGroup(partition: Partition, command: PartitionCommand, now: CommandContext): StepCounts {
  const { group_id, replay, purge, dead_letters, end_messages } = command;
  if (end_messages !== undefined)
    return notingPurge(partition, group_id, end_messages.purge_id, () =>
      endMessages(partition, group_id, end_messages, now),
    );
  const group = partition.group(group_id);
  if (replay !== undefined) return applyReplay(partition, group, replay, now);
  if (purge !== undefined) return applyPurge(partition, group, purge, now);
  assert(dead_letters !== undefined, 'the command is for a whole group');
  return removeDeadLetters(group, dead_letters, now);
}

function applyReplay(
  partition: Partition,
  group: LeaseGroup,
  replay: ReplayGroupCommand,
  now: CommandContext,
): StepCounts {
  const { only_skipped, renewal } = replay;
  const entered_before = group.ledger.entered.count;
  const from = partition.positionSince(replay.since_ms);
  if (replay.only_purged) {
    const { last_purge, replay: replays } = partition.laneGroup(group.entry.group_id);
    if (replay.purge_id === 0) replays.rewindPurged(from);
    else if (replay.purge_id === last_purge?.id) replays.rewindPurged(from, last_purge.earlier);
    else return { count: 0, left_out: 0 };
    partition.shared?.catchUp(now.steps());
    return { count: replay.estimated_count, left_out: 0 };
  }
  // The client has checked this, but a tick may have cut the history since.
  const cut = hasFeature(now.level, 'replay_plans') ? currentCut(partition, now.wall_ms) : null;
  if (cut !== null && replay.since_ms <= cut.ready_ms) throw historyCutError(cut.limit, cut.ended_ms, cut.ready_ms + 1);
  const left_out = group instanceof LaneGroup ? group.replay.leftOutFrom(from, only_skipped, renewal).count : 0;
  const count = group.rewind(from, only_skipped, renewal);
  partition.shared?.catchUp(now.steps());
  const { filter, ledger } = group;
  if (filter === null) return { count, left_out };
  return {
    count: filter.unexamined.count > 0 ? replay.estimated_count : ledger.entered.count - entered_before,
    left_out,
  };
}

/**
 * Applies a purge, normally in one command. If it must spare workflows with open undos, it examines one message after
 * another, and its `next` says where the following step begins.
 */
function applyPurge(partition: Partition, group: LeaseGroup, purge: PurgeCommand, now: CommandContext): StepCounts {
  const noting = (run: () => StepCounts): StepCounts =>
    notingPurge(partition, group.entry.group_id, purge.purge_id, run);
  if (purge.forget_dedup_ids) partition.dedup.clear();
  if (!purge.is_forced && group instanceof LaneGroup && removablePositions(group) !== undefined) {
    const before = partition.end_position;
    const selection = { all: true, is_forced: false, tenant_hash: 0, key_hash: 0, from: 1, before };
    return { before, ...noting(() => purgeMatching(partition, group, selection, now.steps())) };
  }
  const { count } = noting(() => ({ count: purgeGroup(partition, group) }));
  partition.control?.purged_delays.sweep(now.steps());
  partition.shared?.catchUp(now.steps());
  return { count };
}

/** The master checks for a replacement too, but a send may replace the message before its command applies. */
function cancel(partition: Partition, id: number, is_forced: boolean, { level }: CommandContext): number {
  const replacement_id = hasFeature(level, 'guarded_cancel') && partition.control?.runningReplacementOf(id);
  if (replacement_id) throw replacedError(partition, replacement_id);
  const group = is_forced ? undefined : groupWithOpenUndos(partition, id);
  if (group !== undefined) throw undosPendingError(`the workflow in group "${group.entry.name}"`);
  return Number(partition.cancel(id));
}

function relocate(partition: Partition, { records }: CarryCommand, now: CommandContext): null {
  const tables = [...partition.tables()];
  for (const { table, group_id, position, id, record } of records) {
    const found = tables.find((each) => each.table === table && each.group_id === group_id);
    if (found !== undefined) partition.relocate(found, { position, id, ...now.locate(record) });
  }
  return null;
}
