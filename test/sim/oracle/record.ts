/**
 * Prints what the state machine of this build does in some workloads, as one line for each. The oracle runs this program
 * in two builds, and compares their lines. Its arguments are a workload, the first seed and the number of seeds.
 */
import { createHash, type Hash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { StoreStateMachine } from '../../../src/ts/store/host/state/state_machine.js';
import { applyValue, prepareMachine, type RecordedLog, STORED_LOGS } from '../../compat/state/recorded_logs.js';
import { describeFailure, SIMULATORS, type SimulatorName } from '../simulators.js';

/** A difference in the state rarely heals, so a snapshot after every instance would add little but time. */
const INSTANCES_PER_SNAPSHOT = 8;

const [workload = '', from = '1', count = '1', flag] = process.argv.slice(2);
/** With `--instances`, the program prints the results and the snapshot's digest for every instance. */
const shows_instances = flag === '--instances';
let hash: Hash;

const { apply } = StoreStateMachine.prototype;
StoreStateMachine.prototype.apply = function (group, instance, commands) {
  const results = apply.call(this, group, instance, commands);
  const has_snapshot = shows_instances || instance % INSTANCES_PER_SNAPSHOT === 0;
  const snapshot = has_snapshot
    ? createHash('md5')
        .update(Buffer.concat(this.snapshot(group)))
        .digest('hex')
    : '';
  const { state_bytes } = this.features(group).partitions;
  const line = `${group}:${instance} ${snapshot} ${state_bytes} ${JSON.stringify(results, canonical)}`;
  hash.update(line);
  if (shows_instances) console.log(line);
  return results;
};

Error.stackTraceLimit = 0;
if (workload === 'logs') replayStoredLogs();
else await simulate(workload as SimulatorName);

function replayStoredLogs(): void {
  for (const file of STORED_LOGS) {
    const logs: RecordedLog[] = JSON.parse(gunzipSync(readFileSync(file.path)).toString());
    for (const { name, start, values } of logs) {
      hash = createHash('md5');
      const machine = new StoreStateMachine(1);
      const first = prepareMachine(machine, start);
      for (const [index, hex] of values.entries()) applyValue(machine, first + index, hex);
      hash.update(Buffer.concat(machine.snapshot(0)));
      console.log(`${file.version} ${file.kind} ${name}: ${hash.digest('hex')}`);
    }
  }
}

/** The trace has what masters and clients have done, so those are compared too. */
async function simulate(name: SimulatorName): Promise<void> {
  const { run, faults_ms } = SIMULATORS[name];
  for (let seed = Number(from); seed < Number(from) + Number(count); seed += 1) {
    hash = createHash('md5');
    const trace = await run({ seed, faults_ms }).then(({ trace_hash }) => trace_hash.slice(0, 16), describeFailure);
    console.log(`${name} ${seed}: ${hash.digest('hex')} ${trace}`);
  }
}

/** Lets JSON show what results contain, whatever the order of their properties. */
function canonical(_key: string, value: unknown): unknown {
  if (typeof value === 'bigint') return String(value);
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  if (value instanceof Map || value instanceof Set) return [...value];
  const fields = Object.entries(value instanceof Error ? { ...value, message: value.message } : value);
  return Object.fromEntries(fields.sort(([one], [other]) => (one < other ? -1 : 1)));
}
