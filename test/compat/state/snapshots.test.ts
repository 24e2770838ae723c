/**
 * The commands of a release give the same snapshot bytes as in that release. Replicas of two releases share a
 * Paxos group during an upgrade, and install each other's checkpoints.
 */
import test from 'ava';
import { commandsIn } from '../../../src/ts/paxos/driver/recovery.js';
import { decode } from '../../../src/ts/protocol/messages.js';
import { CommandKind, decodeCommand } from '../../../src/ts/store/host/state/command.js';
import { StoreStateMachine } from '../../../src/ts/store/host/state/state_machine.js';
import { since } from '../names/releases.js';
import { applyValue, logsFile, operationsIn, prepareMachine, type RecordedLog } from './recorded_logs.js';
import { firstDifference, readLogs, testReplays } from './snapshots_setup.js';

testReplays(since('0.4.0', '0.8.0'));

// Some of these states, such as an unfinished replay, last for only one or two instances.
for (const log of readLogs(logsFile('0.7.0', 'command')).filter(({ name }) => name.startsWith('level 7'))) {
  test(`a replica that restores a snapshot after each instance continues the log "${log.name}"`, (t) => {
    t.deepEqual(firstDifference(log, true, 1), []);
  });
}

const level_8_logs = readLogs(logsFile('0.8.0', 'command')).filter(({ name }) => name.startsWith('level 8'));
const level_9_logs = readLogs(logsFile('1.0.0', 'command')).filter(({ name }) => name.startsWith('level 9'));

for (const [level, logs] of Object.entries({ 8: level_8_logs, 9: level_9_logs })) {
  test(`a replica that restores a snapshot after each instance continues the logs of the features of level ${level}`, (t) => {
    t.deepEqual(
      logs.flatMap((log) => firstDifference(log, true, 1)),
      [],
    );
  });
}

/** Those of some sections that no snapshot of the logs has. */
function missingSections(logs: readonly RecordedLog[], tags: readonly string[]): readonly string[] {
  let missing = tags;
  for (const { start, values } of logs) {
    const machine = new StoreStateMachine(1);
    const first = prepareMachine(machine, start);
    for (const [index, hex] of values.entries()) {
      applyValue(machine, first + index, hex);
      const snapshot = Buffer.concat(machine.snapshot(0));
      missing = missing.filter((tag) => !snapshot.includes(tag));
    }
  }
  return missing;
}

test('the logs of the features of level 8 reach each section that this level adds to a snapshot', (t) => {
  // biome-ignore format: the names share lines.
  const tags = [
    'first_stable_id', 'outbox_ids', 'source_verdicts', 'may_have_run', 'staying_letters', 'undo_marks', 'renewals',
    'yielding', 'redrive_counts', 'finished_before', 'last_group_deletion', 'purged_due_times', 'last_restore', 'relays',
  ];
  t.deepEqual(missingSections(level_8_logs, tags), []);
});

test('the logs of the features of level 9 reach each section that this level adds to a snapshot', (t) => {
  // biome-ignore format: the names share lines.
  const tags = [
    'first_level_9_id', 'once_ids', 'output', 'cut_ready_time', 'last_purges', 'implied_keys', 'deadlines', 'not_kept',
    'lifted_blocks', 'progress', 'last_mark',
  ];
  t.deepEqual(missingSections(level_9_logs, tags), []);
});

/** The fields that a decoded message sets, at any depth. Each comes with the name of the field that contains it. */
function fieldsOf(message: object, parent = ''): string[] {
  return Object.entries(message).flatMap(([name, value]) => {
    if (!value || value === -1 || value.length === 0) return [];
    const nested = [value].flat().filter((each) => typeof each === 'object' && !(each instanceof Uint8Array));
    return [`${parent}.${name}`, ...nested.flatMap((each) => fieldsOf(each, name))];
  });
}

/** The fields of a log's partition commands. Only the logs of stores have real records, whose fields then count too. */
function fieldsInLog({ name, values }: RecordedLog): string[] {
  const commands = values.flatMap((hex) => commandsIn(Buffer.from(hex, 'hex')));
  return commands.flatMap(({ bytes }) => {
    const command = decodeCommand(bytes);
    if (command.kind !== CommandKind.partition) return [];
    const decoded = decode('PartitionCommand', command.body);
    const sent = name.includes(', store ') ? (decoded.send?.messages ?? []) : [];
    return [...fieldsOf(decoded), ...sent.flatMap(({ record }) => fieldsOf(decode('QueueMessage', record), 'record'))];
  });
}

test('the logs of the features of level 9 have each field that this level adds to a command or a record', (t) => {
  // biome-ignore format: the names share lines.
  const added = [
    'output.writes', 'output.merges', 'writes.cut', 'send.conflict_reason', 'messages.content_hash', 'messages.start_by_ms',
    'messages.start_within_ms', 'messages.has_implied_key', 'settlement.refused', 'settlement.timed_out',
    'settlement.not_kept', 'purge.purge_id', 'purge_matching.purge_id', 'end_messages.purge_id', 'replay.purge_id',
    'step.must_succeed', 'step.lacks_counts', 'begin.is_plain', 'children.is_final', 'children_ended.late_abort_reason',
    'queue.is_sealed', 'settings.max_expiries', 'settings.adopted_defaults', 'settings.has_new_defaults',
    'record.spawns_by_index', 'origin.spawns_by_index', 'origin.content_hash',
  ];
  const recorded = new Set(level_9_logs.flatMap(fieldsInLog));
  t.deepEqual(
    added.filter((field) => !recorded.has(field)),
    [],
  );
});

/** The operations that a release's logs lack at a feature level, of those of level 4 and of `added`. */
function missingOperations(version: string, at_level: number, added: readonly string[] = []): string[] {
  const logs = readLogs(logsFile(version, 'command'));
  const commands = logs.flatMap(({ values }) => values.flatMap(operationsIn));
  const recorded = new Set(commands.flatMap(({ operation, level }) => (level === at_level ? operation : [])));
  // biome-ignore format: the names share lines.
  const expected = [
    'send', 'lease', 'settle', 'ack_with_sends', 'tick', 'abort', 'cancel', 'reschedule', 'replay', 'purge',
    'purge_matching', 'dead_letters', 'returns', 'step', 'signal', 'children_ended', 'abort_children', 'move',
  ];
  return [...expected, ...added].filter((operation) => !recorded.has(operation));
}

test('the recorded logs have the operations of jobs, workflows and moves at the level of their release', (t) => {
  t.deepEqual(missingOperations('0.4.0', 4), []);
  const added = ['release_journals', 'fail_step', 'continue_as_new', 'share', 'reset_time'];
  t.deepEqual(missingOperations('0.5.0', 5, added), []);
  t.deepEqual(missingOperations('0.6.0', 6, added), []);
  t.deepEqual(missingOperations('0.7.0', 7, [...added, 'drop_children']), []);
  const since_level_8 = [...added, 'undo', 'controls', 'end_messages', 'forced_cancel'];
  t.deepEqual(missingOperations('0.8.0', 8, since_level_8), []);
  t.deepEqual(missingOperations('1.0.0', 9, [...since_level_8, 'output']), []);
});
