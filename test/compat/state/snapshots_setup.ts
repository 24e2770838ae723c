/** What snapshots.test.ts shares with its long cases. */
import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import test from 'ava';
import { StoreStateMachine } from '../../../src/ts/store/host/state/state_machine.js';
import { IS_SOAK } from '../../support/tiers.js';
import type { Release } from '../names/releases.js';
import {
  applyValue,
  digestOf,
  digestOfResults,
  operationsIn,
  prepareMachine,
  type RecordedLog,
  STORED_LOGS,
} from './recorded_logs.js';

/** Only the soak finds the exact instance of a difference. */
const INSTANCES_PER_SNAPSHOT = IS_SOAK ? 1 : 8;

/** Reads the logs of one file. */
export function readLogs(file: string): RecordedLog[] {
  return JSON.parse(gunzipSync(readFileSync(file)).toString());
}

/** Replays a log, and describes the first snapshot or result that differs from the release's. */
export function firstDifference(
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

/** Declares the tests that replay all logs of some releases. */
export function testReplays(releases: readonly Release[]): void {
  for (const { version, kind, path } of STORED_LOGS.filter(({ version }) => releases.includes(version))) {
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
}
