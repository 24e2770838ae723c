/**
 * The commands of a release give the same snapshot bytes as in that release. Replicas of two releases share a
 * Paxos group during an upgrade, and install each other's checkpoints.
 */
import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import test from 'ava';
import { StoreStateMachine } from '../../../src/ts/store/host/state/state_machine.js';
import { IS_SOAK } from '../../support/tiers.js';
import {
  applyValue,
  digestOf,
  digestOfResults,
  logsFile,
  operationsIn,
  prepareMachine,
  type RecordedLog,
  STORED_LOGS,
} from './recorded_logs.js';

/** Only the soak finds the exact instance of a difference. */
const INSTANCES_PER_SNAPSHOT = IS_SOAK ? 1 : 8;

function readLogs(file: string): RecordedLog[] {
  return JSON.parse(gunzipSync(readFileSync(file)).toString());
}

/** Replays a log, and describes the first snapshot or result that differs from the release's. */
function firstDifference(
  { name, start, values, digests, results }: RecordedLog,
  restores: boolean,
  period = INSTANCES_PER_SNAPSHOT,
): string[] {
  let machine = new StoreStateMachine(1);
  const first = prepareMachine(machine, start);
  for (const [index, hex] of values.entries()) {
    const instance = first + index;
    const describe = (what: string): string[] => [
      `${name}, ${what} of instance ${instance}: ${JSON.stringify(operationsIn(hex))}`,
    ];
    const applied = applyValue(machine, instance, hex);
    if (results !== undefined && digestOfResults(hex, applied) !== results[index]) return describe('results');
    if (instance % period !== 0 && index + 1 < values.length) continue;
    if (digestOf(machine) !== digests[index]) return describe('snapshot');
    if (!restores) continue;
    const [snapshot, retention] = [Buffer.concat(machine.snapshot(0)), Buffer.concat(machine.retention(0))];
    machine = new StoreStateMachine(1);
    machine.restore(0, snapshot, retention);
    machine.restored(0);
  }
  return [];
}

for (const { version, kind, path } of STORED_LOGS) {
  const logs = readLogs(path);

  test(`the ${kind} logs of release ${version} give the snapshots that they gave in that release`, (t) => {
    t.deepEqual(
      logs.flatMap((log) => firstDifference(log, false)),
      [],
    );
  });

  test(`a replica that restores snapshots amid the ${kind} logs of release ${version} reaches the same states`, (t) => {
    t.deepEqual(
      (IS_SOAK ? logs : logs.slice(0, 2)).flatMap((log) => firstDifference(log, true)),
      [],
    );
  });
}

// Some of these states, such as an unfinished replay, last for only one or two instances.
for (const log of readLogs(logsFile('0.7.0', 'command')).filter(({ name }) => name.startsWith('level 7'))) {
  test(`a replica that restores a snapshot after each instance continues the log "${log.name}"`, (t) => {
    t.deepEqual(firstDifference(log, true, 1), []);
  });
}

const level_8_logs = readLogs(logsFile('0.8.0', 'command')).filter(({ name }) => name.startsWith('level 8'));

test('a replica that restores a snapshot after each instance continues the logs of the features of level 8', (t) => {
  t.deepEqual(
    level_8_logs.flatMap((log) => firstDifference(log, true, 1)),
    [],
  );
});

test('the logs of the features of level 8 reach each section that this level adds to a snapshot', (t) => {
  // biome-ignore format: the names share lines.
  let missing = [
    'first_stable_id', 'outbox_ids', 'source_verdicts', 'may_have_run', 'staying_letters', 'undo_marks', 'renewals',
    'yielding', 'redrive_counts', 'finished_before', 'last_group_deletion', 'purged_due_times', 'last_restore', 'relays',
  ];
  for (const { start, values } of level_8_logs) {
    const machine = new StoreStateMachine(1);
    const first = prepareMachine(machine, start);
    for (const [index, hex] of values.entries()) {
      applyValue(machine, first + index, hex);
      const snapshot = Buffer.concat(machine.snapshot(0));
      missing = missing.filter((tag) => !snapshot.includes(tag));
    }
  }
  t.deepEqual(missing, []);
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
  t.deepEqual(missingOperations('0.8.0', 8, [...added, 'undo', 'controls', 'end_messages', 'forced_cancel']), []);
});
