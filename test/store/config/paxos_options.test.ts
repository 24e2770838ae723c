import test from 'ava';
import { runtimeReporter } from '../../../src/ts/config/report.js';
import { TOPIC_CONFIG } from '../../../src/ts/config/schema.js';
import { DEFAULT_CORE_OPTIONS } from '../../../src/ts/paxos/core/types.js';
import { ITEMS_BYTES_MAX } from '../../../src/ts/protocol/limits.js';
import { tuningOf } from '../../../src/ts/store/from_files.js';
import { addBodyBytesMax, checkpointOptions, coreOptions } from '../../../src/ts/store/host/config/paxos_options.js';
import { DEFAULT_TUNING, type StoreTuning } from '../../../src/ts/store/host/config/settings.js';
import { like } from '../../support/like.js';

function tuningWith(keys: Readonly<Record<string, number>>): StoreTuning {
  const report = runtimeReporter(() => undefined);
  const { topic } = TOPIC_CONFIG.read({ topic: { topic_id: 1, ...keys } }, { file: 'topic.conf', key: '', report });
  return tuningOf(topic, []);
}

test('a topic file without settings gives the limits and timings that `serve` uses', (t) => {
  t.deepEqual(tuningWith({}), DEFAULT_TUNING);
});

test('a topic without Paxos settings gets the default timing', (t) => {
  const options = coreOptions(tuningWith({}), 1);
  const { lease_ms, lease_margin_ms, heartbeat_ms, election_timeout_ms, retransmit_ms } = DEFAULT_CORE_OPTIONS;
  like(t, options, { lease_ms, lease_margin_ms, heartbeat_ms, election_timeout_ms, retransmit_ms });
  t.is(options.waiting_max, 200 * 20);
});

test('a long lease lengthens the timeouts within bounds, and spans three heartbeat intervals', (t) => {
  const options = coreOptions(tuningWith({ store_paxos_master_lease: 5_000 }), 1);
  t.is(options.lease_ms, 5_000);
  t.is(options.heartbeat_ms, 1_667);
  t.is(options.election_timeout_ms, 2_000);
  t.true(options.lease_margin_ms >= 20 && options.lease_margin_ms <= 250);
});

test('a short lease keeps a usable margin', (t) => {
  const options = coreOptions(tuningWith({ store_paxos_master_lease: 100 }), 1);
  t.is(options.heartbeat_ms, 33);
  t.is(options.lease_margin_ms, DEFAULT_CORE_OPTIONS.lease_margin_ms);
});

test("a command fits the largest possible Add, whatever the topic's current size limit", (t) => {
  for (const items_byte_size_limit of [1, 2_097_152, ITEMS_BYTES_MAX]) {
    const options = coreOptions(tuningWith({ items_byte_size_limit }), 1);
    t.true(options.command_bytes_max > addBodyBytesMax(ITEMS_BYTES_MAX));
    t.true(options.waiting_bytes_max >= options.command_bytes_max);
  }
});

test('accepted_ahead_bytes_max of each Paxos group shrinks with more groups, down to a minimum', (t) => {
  const held = [1, 8, 16, 100, 1_000].map((groups) => coreOptions(tuningWith({}), groups).accepted_ahead_bytes_max);
  t.deepEqual(
    held.map((bytes) => bytes / 2 ** 20),
    [64, 64, 32, 16, 16],
  );
});

test('the retained log is limited in instances per Paxos group, and in bytes for all groups together', (t) => {
  like(t, checkpointOptions(tuningWith({}), 1), {
    retained_instances_max: 100_000,
    retained_bytes_max: 512 * 1024 * 1024,
  });
  t.is(checkpointOptions(tuningWith({}), 100).retained_bytes_max * 100, 512 * 1024 * 1024);
  t.is(checkpointOptions(tuningWith({ store_paxos_hold_log_count: 5 }), 1).retained_instances_max, 5);
});
