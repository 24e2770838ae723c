/**
 * Checks the formats against a stored sample: a log with every operation of the partition and catalog commands, and the
 * snapshot that it gave. If a test fails, fix the code and leave the sample unchanged.
 */
import { readFileSync } from 'node:fs';
import test from 'ava';
import { encodePartitionCommand } from '../../../../../src/ts/store/host/partitions/command_format.js';
import { GroupPartitions } from '../../../../../src/ts/store/host/partitions/state.js';
import { digestOf, digestText, keyHash } from '../../../../../src/ts/store/queue/digests.js';
import type { Level2Group } from '../../../../../src/ts/store/queue/level_2/level_2_group.js';
import { like } from '../../../../support/like.js';
import { countsOf, Replica, restoreFrom, START_MS, snapshotOf } from './fixture.js';

const PATH = new URL('../../../../../../test/fixtures/named_queues_v1/sample.json', import.meta.url);
const SAMPLE: { commands: string[]; snapshot: string } = JSON.parse(readFileSync(PATH, 'utf8'));
const SNAPSHOT = Buffer.from(SAMPLE.snapshot, 'hex');

function applySample(): Replica {
  const replica = new Replica();
  for (const hex of SAMPLE.commands) replica.apply([Buffer.from(hex, 'hex')]);
  return replica;
}

test('the stored commands give the state of the stored snapshot', (t) => {
  t.deepEqual(snapshotOf(applySample().machine), snapshotOf(restoreFrom(SNAPSHOT)));
});

test('decodes the stored catalog', (t) => {
  const { catalog } = restoreFrom(SNAPSHOT).features(0);
  like(t, catalog, { version: 3, cluster_id: 99, last_queue_uid: 3, count: 2 });
  t.deepEqual([[...catalog.pending], [...catalog.last_partitions]], [['queue3'], [[1, 2 ** 30 + 3]]]);
  like(t, catalog.get('queue1'), { nonce: 12_345, groups: [{ name: 'group1' }, { name: 'group2' }] });
  t.deepEqual(catalog.get('queue3')?.settings?.tags, [{ name: 'team', value: 'payments' }]);
});

test('decodes the stored partitions', (t) => {
  const log = applySample();
  const { partitions } = restoreFrom(SNAPSHOT).features(0);
  like(t, partitions, { clock_ms: 15, wall_ms: START_MS + 15, cluster_id: 99, count: 3 });
  t.deepEqual([partitions.isClosed(2), partitions.copiedThrough(3)], [true, 12]);
  t.is(partitions.get(3, 2 ** 30 + 3).unconsumed_bytes, 'kept'.length);
  const partition = partitions.get(1, 2 ** 30 + 1);
  const groups = Array.from(partition.groups.values(), (group) => countsOf(partition, group, partitions.wall_ms));
  like(
    t,
    { sent: partition.sent, groups },
    {
      sent: 10,
      groups: [
        { ready: 4, in_flight: 1, delayed: 2, dead: 1, received: 6, acknowledged: 1, dead_lettered: 2, discarded: 1 },
        { ready: 2, in_flight: 0, delayed: 1, dead: 0, received: 2, acknowledged: 2, discarded: 7 },
      ],
    },
  );
  const { unsettled, redriven, dead, reasons, leases } = partition.group(1) as Level2Group;
  const texts = [partition.delayed.table, redriven, dead, reasons].map(({ first }) => first && log.read(first));
  t.deepEqual(texts, ['delayed', 'redriven', 'dead', 'declined']);
  like(t, unsettled.leasedBy(digestText(digestOf('request'))), [
    {
      id: 6,
      ref: { key_hash: keyHash('a', 12_345) },
      lease: 6,
      attempts: 1,
      due_ms: 60_005,
      first_received_ms: START_MS + 5,
    },
  ]);
  t.deepEqual([leases.endingOf(3), leases.endingOf(4), leases.endingOf(5)], [2, 1, 4]);
  t.is(partition.group(2).settings.max_attempts, 2);
  t.is(partition.dedup.find(digestText(digestOf('payment')), 0), 12);
  t.is(partitions.sequences.lookup(partition.queue_id, '000000000000004d')(5), 13);
  t.deepEqual([...partition.sources], [['5/0/1', 9]]);
});

test('encodes a partition command as the sample has it', (t) => {
  const stamp = { clock_ms: 15, wall_ms: START_MS + 15, stamped_by: 7, level: 2 };
  const command = { queue_uid: 1, queue_id: 2 ** 30 + 1, group_id: 1, tick: { history_bytes_max: 1_000_000 } };
  t.is(Buffer.concat(encodePartitionCommand(stamp, command)).toString('hex'), SAMPLE.commands.at(-1) ?? '');
});

test('rejects a truncated or extended section', (t) => {
  const section = Buffer.concat(restoreFrom(SNAPSHOT).features(0).partitions.encode());
  for (let length = 0; length < section.length; length += 23) {
    t.throws(() => GroupPartitions.decode(section.subarray(0, length)), { code: 'LOG_CORRUPT' });
  }
  t.throws(() => GroupPartitions.decode(Buffer.concat([section, Buffer.of(0)])), { code: 'LOG_CORRUPT' });
});
