/**
 * The .proto files in proto/config describe the configuration files, but the schemas in config/schema.ts parse them.
 * These tests check that the two agree.
 */
import { readFileSync } from 'node:fs';
import test from 'ava';
import protobuf from 'protobufjs';
import type { Field } from '../../src/ts/config/fields.js';
import type { ConfigLocation } from '../../src/ts/config/report.js';
import {
  CONSUMER_CONFIG,
  GLOBAL_CONFIG,
  LOCK_CONFIG,
  SCHEDULER_CONFIG,
  STORE_CONFIG,
  TOPIC_CONFIG,
} from '../../src/ts/config/schema.js';

const FILES: readonly [string, string, Field<unknown>][] = [
  ['globalconfig', 'GlobalConfig', GLOBAL_CONFIG],
  ['topicconfig', 'TopicConfig', TOPIC_CONFIG],
  ['storeconfig', 'StoreConfig', STORE_CONFIG],
  ['consumerconfig', 'ConsumerConfig', CONSUMER_CONFIG],
  ['schedulerconfig', 'SchedulerConfig', SCHEDULER_CONFIG],
  ['lockconfig', 'LockConfig', LOCK_CONFIG],
];

/** Defaults that differ from the C++ original; schema.ts gives the reasons. */
const CHANGED_DEFAULTS = new Set([
  'Topic.store_paxos_master_lease',
  'Topic.lock_paxos_master_lease',
  'Topic.producer_batch_delay_time_ms',
  'Topic.scheduler_get_scale_interval_s',
  'Topic.scheduler_weight_sticky',
  'Topic.scheduler_load_balance_interval_s',
  'Topic.scheduler_lock_lease_time_s',
  'QueueInfo.sleep_us_on_get_fail',
  'Store.scale',
  'Consumer.scale',
  'Lock.scale',
]);

function protoRoot(name: string): protobuf.Root {
  const root = new protobuf.Root();
  for (const path of ['proto/comm.proto', `proto/config/${name}.proto`]) {
    protobuf.parse(readFileSync(path, 'utf8'), root, { keepCase: true });
  }
  root.resolveAll();
  return root;
}

const problems: string[] = [];
const note = ({ key }: ConfigLocation, problem: string): void => void problems.push(`${key}: ${problem}`);
const report = { error: note, strictError: note, warning: note };

for (const [name, message, schema] of FILES) {
  test(`${name}.proto and the schema have the same keys, types and defaults`, (t) => {
    compare(protoRoot(name).lookupType(message), '', schema);

    /** Tests each key of `type` on its own. `path` is the location of `type` in the file. */
    function compare(type: protobuf.Type, path: string, root_schema: Field<unknown>): void {
      for (const field of type.fieldsArray) {
        const key = path === '' ? field.name : `${path}.${field.name}`;
        const inner = field.resolvedType;
        if (inner instanceof protobuf.Type) {
          compare(inner, field.repeated ? `${key}[0]` : key, root_schema);
          continue;
        }
        const number = field.name.endsWith('_master_lease') ? 500 : 1;
        const sample = field.type === 'string' ? '127.0.0.1' : String(number);
        const read = readAt(root_schema, key, field.repeated ? [sample] : sample);
        t.deepEqual(read.unknown, [], `${key} is known`);
        const expected = field.type === 'string' ? sample : typeof read.value === 'bigint' ? 1n : number;
        t.deepEqual(read.value, field.repeated ? [expected] : expected, key);
        if (CHANGED_DEFAULTS.has(`${type.name}.${field.name}`)) continue;
        const absent = readAt(root_schema, key, undefined).value;
        const fallback = field.repeated ? [] : field.typeDefault;
        if (typeof absent === 'bigint') t.is(absent, BigInt(String(fallback)), `default of ${key}`);
        else t.deepEqual(absent, fallback, `default of ${key}`);
      }
    }
  });
}

/** Parses a file that sets only `key`, and returns the result for that key. */
function readAt(schema: Field<unknown>, key: string, value: unknown) {
  const steps = key.split('.').flatMap((step) => (step.endsWith('[0]') ? [step.slice(0, -3), 0] : [step]));
  let file: unknown = value;
  for (const step of [...steps].reverse()) file = step === 0 ? [file] : { [step]: file };
  problems.length = 0;
  let found: unknown = schema.read(file, { file: '', key: '', report });
  for (const step of steps) found = at(found, step);
  const unknown = problems.filter((line) => line.startsWith(`${key}:`) && line.includes('unknown'));
  return { value: found, unknown };
}

function at(value: unknown, step: string | number): unknown {
  if (typeof value !== 'object' || value === null) return undefined;
  return Object.entries(value).find(([key]) => key === String(step))?.[1];
}
