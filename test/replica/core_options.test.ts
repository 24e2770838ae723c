import test from 'ava';
import { runtimeReporter } from '../../src/ts/config/report.js';
import { TOPIC_CONFIG, type Topic } from '../../src/ts/config/schema.js';
import { coreOptions as lockOptions } from '../../src/ts/lock/options.js';
import type { CoreOptions } from '../../src/ts/paxos/core/types.js';
import { tuningOf } from '../../src/ts/store/from_files.js';
import { coreOptions } from '../../src/ts/store/host/config/paxos_options.js';

const storeOptions = (topic: Topic, groups: number): CoreOptions => coreOptions(tuningOf(topic, []), groups);

for (const [key, optionsOf] of [
  ['store_paxos_master_lease', storeOptions],
  ['lock_paxos_master_lease', lockOptions],
] as const) {
  test(`the lease may vary from 300 to 3000 ms, unless ${key} fixes it`, (t) => {
    const rangeOf = (keys: Readonly<Record<string, number>>): number[] => {
      const context = { file: 'topic.conf', key: '', report: runtimeReporter(() => undefined) };
      const { topic } = TOPIC_CONFIG.read({ topic: { topic_id: 1, ...keys } }, context);
      const { lease_ms, lease_max_ms } = optionsOf(topic, 1);
      return [lease_ms, lease_max_ms];
    };
    t.deepEqual(rangeOf({}), [300, 3_000]);
    t.deepEqual(rangeOf({ [key]: 300 }), [300, 300]);
    t.deepEqual(rangeOf({ [key]: 5_000 }), [5_000, 5_000]);
  });
}
