/**
 * Records the Paxos logs of release 0.4.0 or later in test/fixtures, with that release's state machine and simulator:
 * `node dist/test/compat/state/generate.js RELEASE_FOLDER [SEEDS]`. Run `npm run build:ts` in that folder first.
 */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { mkdir, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { gzipSync } from 'node:zlib';
import type * as Machine from '../../../src/ts/store/host/state/state_machine.js';
import type * as Simulation from '../../sim/queues/pairs/simulation.js';
import type * as Worlds from '../../sim/queues/pairs/world.js';
import type * as Fixture from '../../store/named/replicated/leases/fixture.js';
import type * as Workflows from '../../store/named/workflows/fixture.js';
import { fixtureFolder, levelOfRelease, versionOf } from '../names/releases.js';
import { batchLogs } from './batches.js';
import { level5Values } from './level_5_commands.js';
import { level6Logs } from './level_6_commands.js';
import { level7Logs } from './level_7_commands.js';
import { level7StoreLogs } from './level_7_stores.js';
import { level8Logs } from './level_8_commands.js';
import { level8StoreLogs } from './level_8_stores.js';
import { level9Logs } from './level_9_commands.js';
import { level9StoreLogs } from './level_9_stores.js';
import {
  applyValue,
  digestOf,
  digestOfResults,
  logsFile,
  operationsIn,
  prepareMachine,
  type RecordedLog,
  valuesOf,
} from './recorded_logs.js';

/** The default number of seeds from which the runs are chosen. */
const SEEDS = 70;
/** Each run adds about 15 KB to the fixture. */
const RUNS_MAX = 6;

/** The logs of a seed, and the operations and the pairs of an operation and a state that occur in them. */
interface Run {
  readonly logs: Pick<RecordedLog, 'name' | 'values'>[];
  readonly covered: string[];
}

const [release = '', seeds = SEEDS] = process.argv.slice(2);
assert.ok(release, 'usage: generate.js RELEASE_FOLDER [SEEDS]');
const version = versionOf(release);
const load = <Module>(path: string): Promise<Module> => import(pathToFileURL(resolve(release, 'dist', path)).href);
// The releases up to 0.8.0 have no folder host/.
const host = existsSync(resolve(release, 'src/ts/store/host')) ? 'src/ts/store/host' : 'src/ts/store';
const { StoreStateMachine } = await load<typeof Machine>(`${host}/state/state_machine.js`);
// The releases up to 0.5.0 keep this simulator in test/sim_queues.
const pairs = existsSync(resolve(release, 'test/sim_queues')) ? 'test/sim_queues/pairs' : 'test/sim/queues/pairs';
const { simulate } = await load<typeof Simulation>(`${pairs}/simulation.js`);
const { World } = await load<typeof Worlds>(`${pairs}/world.js`);

// The simulator neither returns its stores, nor gives a message its own `retry` or a `max_delay_ms`. Its rules
// know neither option and reject most runs with them, so only the logs of 0.4.0 and 0.5.0 have these options.
const adds_options = levelOfRelease(version) <= 5;
let world: Worlds.World | undefined;
const { newMessage } = World.prototype;
World.prototype.newMessage = function (...args) {
  world = this;
  const message = newMessage.apply(this, args);
  if (!adds_options || this.level < 4 || !this.random.chance(0.3)) return message;
  const retry = { max_attempts: this.random.integer(1, 3), backoff_min_ms: 50, backoff_max_ms: 200 };
  return { ...message, retry, ...(message.dedup_mode === 'replace' && { max_delay_ms: 500 }) };
};

/** Returns the run of a seed, or the reason why its logs cannot be used. */
async function record(seed: number): Promise<Run | string> {
  const { met, restores, violations } = await simulate(seed);
  if (violations.size > 0) return `it violates ${JSON.stringify([...violations])}`;
  if (restores > 0) return 'it restores a backup';
  const run: Run = { logs: [], covered: [...met.keys()] };
  for (const { store_id, log, machine } of world?.cluster.stores ?? []) {
    log.corrupt.clear();
    const values = await valuesOf(log);
    const replica = new StoreStateMachine(1);
    for (const [index, hex] of values.entries()) applyValue(replica, index + 1, hex);
    if (digestOf(replica) !== digestOf(machine)) return 'a replay gives another state, as when its steps are costly';
    run.logs.push({ name: `seed ${seed}, store ${store_id}`, values });
    const operations = values.flatMap(operationsIn).filter(({ level }) => level === levelOfRelease(version));
    run.covered.push(...new Set(operations.map(({ operation }) => operation)));
  }
  return run;
}

function snapshotDigests(values: readonly string[]): string[] {
  const replica = new StoreStateMachine(1);
  return values.map((hex, index) => {
    applyValue(replica, index + 1, hex);
    return digestOf(replica);
  });
}

function withDigests(log: Pick<RecordedLog, 'name' | 'values' | 'start'>): RecordedLog {
  const replica = new StoreStateMachine(1);
  const first = prepareMachine(replica, log.start);
  const [digests, results]: [string[], string[]] = [[], []];
  for (const [index, hex] of log.values.entries()) {
    results.push(digestOfResults(hex, applyValue(replica, first + index, hex)));
    digests.push(digestOf(replica));
  }
  return { ...log, digests, results };
}

function save(kind: 'command' | 'batch', recorded: readonly RecordedLog[]): Promise<void> {
  return writeFile(logsFile(version, kind), gzipSync(JSON.stringify(recorded), { level: 9 }));
}

await mkdir(fixtureFolder(version), { recursive: true });
const logs: RecordedLog[] = [];
if (levelOfRelease(version) >= 5) {
  const fixture = await load<typeof Fixture>('test/store/named/replicated/leases/fixture.js');
  await save('batch', batchLogs(fixture).map(withDigests));
  if (levelOfRelease(version) >= 6) logs.push(...level6Logs(fixture).map(withDigests));
  logs.push(withDigests({ name: 'level 5', values: level5Values(fixture) }));
  const workflows = (): Promise<typeof Workflows> => load('test/store/named/workflows/fixture.js');
  if (levelOfRelease(version) >= 7)
    logs.push(...[...level7Logs(fixture), ...(await level7StoreLogs(await workflows()))].map(withDigests));
  if (levelOfRelease(version) >= 8)
    logs.push(...[...level8Logs(fixture), ...(await level8StoreLogs(load, host))].map(withDigests));
  if (levelOfRelease(version) >= 9)
    logs.push(...[...level9Logs(fixture), ...(await level9StoreLogs(await workflows()))].map(withDigests));
}
const runs: Run[] = [];
for (let seed = 1; seed <= Number(seeds); seed += 1) {
  const run = await record(seed);
  if (typeof run === 'string') console.log(`seed ${seed} is skipped: ${run}`);
  else runs.push(run);
}
assert.ok(runs.length > 0, 'a seed can be replayed');
const missing = new Set(runs.flatMap(({ covered }) => covered));
for (let count = 0; count < RUNS_MAX; count += 1) {
  const gain = ({ covered }: Run): number => new Set(covered.filter((name) => missing.has(name))).size;
  const best = runs.sort((one, other) => gain(other) - gain(one)).shift();
  if (best === undefined) break;
  logs.push(...best.logs.map((log) => ({ ...log, digests: snapshotDigests(log.values) })));
  for (const name of best.covered) missing.delete(name);
}
console.log(`the chosen seeds lack: ${[...missing].join(', ') || 'nothing'}`);
await save('command', logs);
