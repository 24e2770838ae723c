/** Applies the commands of schedules. Like the whole state machine, it is deterministic. */
import type { ScheduleCommand, ScheduleRun, SendCommand } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import type { CheckedDefinition } from '../../../../protocol/queues/schedules.js';
import { LimitError } from '../../../../protocol/queues/send_limits.js';
import type { ChangeRecords } from '../../../host/changes/records.js';
import { appendMessages, type StoredSend } from '../../../host/partitions/append.js';
import type { CommandTable, SendState } from '../../../host/partitions/command_call.js';
import type { CommandContext } from '../../../queue/command.js';
import type { Partition } from '../../../queue/partition.js';
import { waitingSendsOf } from '../../forwarding/state/waiting_sends.js';
import {
  copyDefinition,
  SCHEDULES_BYTES_MAX,
  type Schedule,
  type Schedules,
  schedulesOf,
  sizeOfSchedule,
  useSchedules,
} from './state.js';

/** The parts of a Paxos group's state that schedules need besides their partition. */
interface GroupFeatures {
  readonly partitions: SendState;
  readonly changes: ChangeRecords;
}

/** Applies a command that stores no message in this partition. Returns 1 if it created a schedule. Throws QueueError. */
export function applyScheduleCommand(
  { partitions, changes }: GroupFeatures,
  partition: Partition,
  command: ScheduleCommand,
  now: CommandContext,
): number {
  const apply = (): number => {
    checkScheduleCommand(partitions, partition, command, now.level);
    return changeSchedule(partition, command, now);
  };
  return command.change === undefined ? apply() : changes.applyOnce(command.change, apply);
}

/** Stores the message of a run and advances its schedule, or does neither and throws QueueError. */
export function applyScheduledSend(
  { partitions, changes }: GroupFeatures,
  partition: Partition,
  send: SendCommand,
  command: ScheduleCommand,
  now: CommandContext,
): StoredSend {
  const { change } = command;
  if (change !== undefined && changes.find(change.key) !== undefined) throw outdated(command.name);
  checkScheduleCommand(partitions, partition, command, now.level);
  const stored = appendMessages(partitions, partition, send, now);
  changeSchedule(partition, command, now);
  if (change !== undefined) changes.add({ ...change, count: stored.ids[0] ?? 0 });
  return stored;
}

/** Throws QueueError if a command must have no effect. It changes nothing, so the master also calls it. */
export function checkScheduleCommand(
  state: SendState,
  partition: Partition,
  command: ScheduleCommand,
  level: number,
): void {
  const { name, version, definition, run } = command;
  if (definition !== undefined) {
    checkRoom(state, partition, name, copyDefinition(definition), level);
    return;
  }
  const schedule = requireSchedule(partition, name);
  // The master has computed the command's times from this version, and its run from this due time.
  if (version !== 0 && version !== schedule.version) throw outdated(name);
  if (run !== undefined && run.due_ms !== 0 && run.due_ms !== schedule.next_ms) throw outdated(name);
  if (run?.forwarded !== undefined && !waitingSendsOf(partition).hasRoom([run.forwarded])) {
    const problem = `too many messages of queue "${partition.queue.name}" wait for space in another partition or queue`;
    throw new LimitError('queue_full', 'waiting_sends', problem, 'consume or purge messages there');
  }
}

/**
 * Applies a command without checking it, and returns 1 if it created a schedule. A restore also uses it, for commands
 * whose predecessors may be missing.
 */
export function changeSchedule(partition: Partition, command: ScheduleCommand, now: CommandContext): number {
  const { name, definition, next_ms, run } = command;
  const schedules = useSchedules(partition);
  const schedule = schedules.get(name);
  if (definition !== undefined) {
    declare(schedules, command, copyDefinition(definition));
    return schedule === undefined ? 1 : 0;
  }
  if (schedule === undefined) return 0;
  if (command.remove) schedules.remove(name);
  else if (run !== undefined) schedules.set(afterRun(partition, schedules, schedule, run, next_ms, now));
  else if (command.rewind) {
    schedules.last_version += 1;
    schedules.set({ ...schedule, version: schedules.last_version, next_ms });
  } else if (command.pause !== schedule.paused) {
    schedules.last_version += 1;
    const times = { version: schedules.last_version, next_ms: Math.max(schedule.next_ms, next_ms) };
    schedules.set({ ...schedule, ...times, paused: command.pause, is_paused_by_restore: false });
  }
  return 0;
}

/** Returns a schedule of a partition. Throws `schedule_not_found`. */
export function requireSchedule(partition: Partition, name: string): Schedule {
  const { queue } = partition;
  const schedules = schedulesOf(partition);
  const schedule = schedules?.get(name);
  if (schedule !== undefined) return schedule;
  throw new QueueError('schedule_not_found', `queue "${queue.name}" has no schedule "${name}"`);
}

/** Whether declaring a definition again would change nothing. */
export function isSameDefinition(one: CheckedDefinition, other: CheckedDefinition): boolean {
  const has_same_policies = one.missed === other.missed && one.overlap === other.overlap;
  return hasSameTimes(one, other) && has_same_policies && Buffer.compare(one.message, other.message) === 0;
}

function hasSameTimes({ times: one }: CheckedDefinition, { times: other }: CheckedDefinition): boolean {
  return one.cron === other.cron && one.timezone === other.timezone && one.every_ms === other.every_ms;
}

function declare(schedules: Schedules, { name, next_ms }: ScheduleCommand, definition: CheckedDefinition): void {
  const earlier = schedules.get(name);
  if (earlier !== undefined && isSameDefinition(earlier.definition, definition)) return;
  schedules.last_version += 1;
  schedules.set({
    ...(earlier ?? { name, paused: false, last_ms: 0, missed_runs: 0, last_partition: 0, last_forwarded: 0 }),
    definition,
    last_outcome: '',
    is_paused_by_restore: earlier?.is_paused_by_restore ?? false,
    version: schedules.last_version,
    next_ms: earlier !== undefined && hasSameTimes(earlier.definition, definition) ? earlier.next_ms : next_ms,
  });
}

function afterRun(
  partition: Partition,
  schedules: Schedules,
  schedule: Schedule,
  { missed, sent_ms, forwarded }: ScheduleRun,
  next_ms: number,
  now: CommandContext,
): Schedule {
  schedules.missed_runs += missed;
  const advanced = {
    ...schedule,
    next_ms: Math.max(schedule.next_ms, next_ms),
    missed_runs: schedule.missed_runs + missed,
  };
  if (sent_ms === 0) return advanced;
  schedules.sent_runs += 1;
  return {
    ...advanced,
    last_ms: sent_ms,
    last_partition: forwarded?.partition ?? partition.index,
    last_forwarded: forwarded === undefined ? 0 : waitingSendsOf(partition).add(forwarded, now),
  };
}

function checkRoom(state: SendState, partition: Partition, name: string, next: CheckedDefinition, level: number): void {
  const { queue } = partition;
  const schedules = schedulesOf(partition);
  const earlier = schedules?.get(name);
  const growth = sizeOfSchedule(next) - (earlier === undefined ? 0 : sizeOfSchedule(earlier.definition));
  if (growth <= 0) return;
  if ((schedules?.bytes ?? 0) + growth > SCHEDULES_BYTES_MAX) {
    const problem = `the schedules of a partition of queue "${queue.name}" may take ${SCHEDULES_BYTES_MAX} bytes`;
    throw new QueueError('too_many_schedules', `${problem}: delete some, or make their messages smaller`);
  }
  if (state.state_bytes < state.limitsAt(level).send_bytes_max) return;
  const problem = `the Paxos group of queue "${queue.name}" has no space for another schedule`;
  throw new LimitError('store_full', 'state', problem);
}

/** The error for a command that is based on an old version. Its reason makes the client repeat the request. */
function outdated(name: string): QueueError {
  return new QueueError('unavailable', `schedule "${name}" has changed meanwhile: try again`);
}

/** The commands of this feature. A run that stores its message here is a `send` with a `schedule`. */
export const SCHEDULE_COMMANDS = {
  schedule: (command, call) => applyScheduleCommand(call, call.partition, command, call.now),
} satisfies CommandTable;
