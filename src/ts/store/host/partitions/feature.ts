/**
 * This folder assembles the partitions of named queues from the core (../../queue/) and the features (../../features/).
 * Like the whole state machine, it is deterministic. This file decodes their commands, and advances their clocks.
 */

import { viewOf } from '../../../common/encoding/data_view.js';
import { assert } from '../../../errors.js';
import { decode } from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import { applyMoveStep } from '../../cluster/moves/state/apply.js';
import type { CounterFloor } from '../../features/restores/state/counter_floor.js';
import { startAtFloor } from '../../features/restores/state/counter_floor.js';
import type { LastRestore } from '../../features/restores/state/last_restore.js';
import { applyTimeReset } from '../../features/time/state/reset.js';
import type { CommandContext } from '../../queue/command.js';
import { STEP_MESSAGES_MAX } from '../../queue/limits.js';
import { StepBudget } from '../../queue/step_budget.js';
import { hasFeature, levelOf } from '../../queue/stored_levels.js';
import { itemChecksum } from '../../shared/item_checksum.js';
import type { ChangeRecords } from '../changes/records.js';
import type { Feature, GroupWith, Machine } from '../state/feature.js';
import type { StampedCommand } from './command_format.js';
import { HALF_SPEED, PARTITION_FORMAT, slowestWallMs } from './command_format.js';
import type { CommandResults } from './commands.js';
import { applyCommand } from './commands.js';
import { refuseNewWork } from './seal.js';
import { GroupPartitions } from './state.js';

/** What the proposer receives for each operation of a `PartitionCommand`. A refused command gives a QueueError. */
export interface PartitionResults extends CommandResults {
  readonly install: null;
  readonly close: null;
  readonly reset_time: null;
  readonly move: null;
}

/** The states of other features that the command uses. */
export interface UsedStates {
  readonly changes: ChangeRecords;
  readonly counter_floor: CounterFloor;
  readonly last_restore: LastRestore;
}

type PaxosGroup = GroupWith<{ partitions: GroupPartitions } & UsedStates>;
type Result = PartitionResults[keyof PartitionResults];

/** Registers the partition command and its snapshot sections. */
export const PARTITIONS_FEATURE: Feature<{ partitions: GroupPartitions }, StampedCommand, UsedStates> = {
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
  paxos_group: PaxosGroup,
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
  paxos_group: PaxosGroup,
  machine: Machine,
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
      const { changes } = paxos_group.features;
      const call = { partition, group_id: command.group_id, now, partitions: state, changes };
      return state.change(partition, () => applyCommand(command, call));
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
