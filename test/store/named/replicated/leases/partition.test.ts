/** The creation and removal of partitions and groups, a queue without groups, and the encoding of a partition. */
import test from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import {
  encodePartitionCommand,
  PARTITION_FORMAT,
} from '../../../../../src/ts/store/host/partitions/command_format.js';
import { GroupPartitions } from '../../../../../src/ts/store/host/partitions/state.js';
import { isSweeping } from '../../../../../src/ts/store/host/partitions/tick.js';
import { LimitShares } from '../../../../../src/ts/store/queue/limit_shares.js';
import { replacing, TWO_GROUPS } from './jobs.js';
import { encoded, ONE_GROUP, SteppedQueue } from './stepped.js';

for (const [start, copied_through] of Object.entries({ earliest: 0, latest: 40 })) {
  test(`the partition of a pub whose group starts at the ${start} copies the items after cursor ${copied_through}`, (t) => {
    const groups = [{ group_id: 1, starts_at_latest: start === 'latest' }];
    const queue = { ...new SteppedQueue({}, groups).entry(), pub_id: 1 };
    const state = new GroupPartitions();
    state.install(3, complete('PartitionConfig', { queue }), 40);
    t.is(state.copiedThrough(3), copied_through);
  });
}

test('an install without a queue creates nothing', (t) => {
  const state = new GroupPartitions();
  state.install(3, complete('PartitionConfig', {}), 0);
  t.is(state.count, 0);
});

test('the deletion of a queue forgets its moves', (t) => {
  const queue = new SteppedQueue();
  queue.apply('move', { step: 'freeze', epoch: 1 });
  queue.apply('close', true);
  t.deepEqual([...queue.state.placements.values()], []);
});

test('a partition that has moved away does not count in the size of the state', (t) => {
  const { state, partition } = new SteppedQueue();
  state.remove(partition);
  t.is(state.state_bytes, 0);
});

test('the messages that only a deleted group needed become history', (t) => {
  const queue = new SteppedQueue({}, TWO_GROUPS);
  queue.add('a');
  queue.drain();
  queue.update({}, ONE_GROUP);
  queue.trim();
  t.is(queue.partition.messages.count, 0);
});

test('the deletion of a group without dead letters or workflows leaves no rows to sweep', (t) => {
  const queue = new SteppedQueue({}, TWO_GROUPS);
  queue.add('a', { retry: { max_attempts: 2 } });
  queue.update({}, ONE_GROUP);
  t.false(isSweeping(queue.partition));
});

test('without groups, a message will run unless the last group has settled it', (t) => {
  const queue = new SteppedQueue();
  const [settled, open] = [queue.add('a'), queue.add('b')];
  queue.ack(queue.receive({ max: 1 }));
  queue.update({}, []);
  t.false(queue.partition.willRun(settled));
  t.true(queue.partition.willRun(open));
});

test('without groups, a replaced message will not run', (t) => {
  const queue = new SteppedQueue({}, []);
  const id = queue.add('first', replacing());
  queue.add('second', replacing());
  t.false(queue.partition.willRun(id));
});

test('a command without a body is invalid', (t) => {
  const parts = encodePartitionCommand({ clock_ms: 0, wall_ms: 1, stamped_by: 7, level: 2 }, {});
  const header = Buffer.concat(parts.slice(0, 1));
  t.is(PARTITION_FORMAT.validate(header), 'the PARTITION command has no body');
});

test('a section of partitions with a trailing byte is corrupt', (t) => {
  const section = Buffer.concat([...new SteppedQueue().state.encode(), Buffer.of(0)]);
  t.throws(() => GroupPartitions.decode(section, true), { code: 'LOG_CORRUPT' });
});

test('a group reserves the space for its encoding', (t) => {
  t.is(encoded(new SteppedQueue().group()).f64(), Number.POSITIVE_INFINITY);
});

test('a snapshot keeps the share of a limit', (t) => {
  const shares = new LimitShares();
  shares.apply(1, { round: 1, limit: 10, share: 3, is_raise: false }, 5);
  t.is(LimitShares.decode(encoded(shares)).of(1, 10), 3);
});
