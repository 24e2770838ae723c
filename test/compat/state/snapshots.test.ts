/**
 * The commands of release 0.4.0 give the same snapshot bytes as in that release. Replicas of both releases share a
 * Paxos group during an upgrade, and install each other's checkpoints.
 */
import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import test from 'ava';
import { StoreStateMachine } from '../../../src/ts/store/state/state_machine.js';
import { IS_FULL } from '../../support/tiers.js';
import { applyValue, digestOf, LOGS_FILE, operationsIn, type RecordedLog } from './recorded_logs.js';

const logs: RecordedLog[] = JSON.parse(gunzipSync(readFileSync(LOGS_FILE)).toString());
/** Only the full tier finds the exact instance of a difference. */
const INSTANCES_PER_SNAPSHOT = IS_FULL ? 1 : 8;

/** Replays a log, and describes the first snapshot that differs from the release's. */
function firstDifference({ name, values, digests }: RecordedLog, restores: boolean): string[] {
  let machine = new StoreStateMachine(1);
  for (const [index, hex] of values.entries()) {
    const instance = index + 1;
    applyValue(machine, instance, hex);
    if (instance % INSTANCES_PER_SNAPSHOT !== 0 && instance < values.length) continue;
    if (digestOf(machine) !== digests[index])
      return [`${name}, instance ${instance}: ${JSON.stringify(operationsIn(hex))}`];
    if (!restores) continue;
    const [snapshot, retention] = [Buffer.concat(machine.snapshot(0)), Buffer.concat(machine.retention(0))];
    machine = new StoreStateMachine(1);
    machine.restore(0, snapshot, retention);
    machine.restored(0);
  }
  return [];
}

test('the commands of release 0.4.0 give the snapshots that they gave in that release', (t) => {
  t.deepEqual(
    logs.flatMap((log) => firstDifference(log, false)),
    [],
  );
});

test('a replica that continues from the snapshots of release 0.4.0 reaches the same states', (t) => {
  t.deepEqual(
    (IS_FULL ? logs : logs.slice(0, 2)).flatMap((log) => firstDifference(log, true)),
    [],
  );
});

test('the recorded logs have the operations of jobs, workflows and moves at level 4', (t) => {
  const commands = logs.flatMap(({ values }) => values.flatMap(operationsIn));
  const recorded = new Set(commands.flatMap(({ operation, level }) => (level === 4 ? operation : [])));
  // biome-ignore format: the names share lines.
  const expected = [
    'send', 'lease', 'settle', 'ack_with_sends', 'tick', 'abort', 'cancel', 'reschedule', 'replay', 'purge',
    'purge_matching', 'dead_letters', 'returns', 'step', 'signal', 'children_ended', 'abort_children', 'move',
  ];
  t.deepEqual(
    expected.filter((operation) => !recorded.has(operation)),
    [],
  );
});
