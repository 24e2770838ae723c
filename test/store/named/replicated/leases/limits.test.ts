/** The limits of store/queue/limits.ts, at their real sizes. */
import test from 'ava';
import { encodePartitionCommand } from '../../../../../src/ts/store/host/partitions/command_format.js';
import {
  DRAINING_LEASES_MAX,
  ENDED_LEASES_MAX,
  INSTANCE_STEPS_MAX,
  SEND_STATE_BYTES_MAX,
  STATE_BYTES_MAX,
  STEP_MESSAGES_MAX,
} from '../../../../../src/ts/store/queue/limits.js';
import { like } from '../../../../support/like.js';
import { bodies, LEASE_MS, level2Replica, refusalOf, START_MS, TestQueue } from './fixture.js';
import { largeQueue } from './limits_setup.js';

test('refuses sends at SEND_STATE_BYTES_MAX, but answers duplicates and delivers', (t) => {
  const queue = largeQueue(0);
  const send = (body: string) => queue.send([{ body, dedup_id: body }]);
  queue.state.state_bytes = SEND_STATE_BYTES_MAX - 1;
  send('a');
  const before = queue.snapshot();
  t.is(
    refusalOf(() => send('b')),
    'store_full',
  );
  t.deepEqual(queue.snapshot(), before);
  t.deepEqual([send('a').duplicates, queue.drain()], [[true], ['a']]);
});

test('at level 2, takes nothing from the backlog at the limit on the state, but delivers what it has taken', (t) => {
  const queue = largeQueue(0, undefined, {}, level2Replica());
  queue.send(['taken', 'backlog']);
  queue.release(queue.receive({ max: 1 }));
  queue.state.state_bytes = queue.state.limitsAt(2).bytes_max;
  const leased = queue.receive();
  t.deepEqual(bodies(leased), ['taken']);
  const before = queue.snapshot();
  t.deepEqual([queue.receive(), queue.group().available(queue.state.hasSpaceAt(2))], [[], 0]);
  t.deepEqual(queue.snapshot(), before);
  queue.ack(leased);
  t.deepEqual(queue.drain(), ['backlog']);
});

test('at level 2, releases STEP_MESSAGES_MAX delayed messages per command, and lets no later one overtake the rest', (t) => {
  const queue = largeQueue(STEP_MESSAGES_MAX, { body: 'm', delay_ms: 10 }, {}, level2Replica());
  queue.send([{ body: 'a1', key: 'a', delay_ms: 10 }]);
  queue.advance(10);
  queue.send([{ body: 'a2', key: 'a', delay_ms: 0 }]);
  like(t, queue.counts(), { ready: STEP_MESSAGES_MAX, delayed: 2 });
  t.deepEqual(queue.drain().slice(STEP_MESSAGES_MAX), ['a1', 'a2']);
});

test('at level 2, ends, redrives and expires STEP_MESSAGES_MAX messages per command', (t) => {
  const count = STEP_MESSAGES_MAX + 1;
  const queue = largeQueue(count, undefined, { max_attempts: 1 }, level2Replica());
  for (let left = count; left > 0; left -= 1_000) queue.receive();
  queue.tick(LEASE_MS);
  like(t, queue.counts(), { dead: STEP_MESSAGES_MAX, in_flight: 1 });
  queue.tick();
  const redrive = { redrive: true, before: queue.partition.end_position };
  t.deepEqual([queue.apply('dead_letters', redrive), queue.apply('dead_letters', redrive)], [STEP_MESSAGES_MAX, 1]);
  queue.receive();
  queue.update({ retention_ms: 1 });
  t.deepEqual([queue.tick(1).get('group1'), queue.tick().get('group1')], [STEP_MESSAGES_MAX, 1]);
  t.deepEqual(queue.group().accountedFor(), queue.group().ledger.entered);
});

test('leases DRAINING_LEASES_MAX messages at a time at STATE_BYTES_MAX, so that workers can drain the queue', (t) => {
  const queue = largeQueue(DRAINING_LEASES_MAX + 1);
  queue.state.state_bytes = 2 * STATE_BYTES_MAX;
  const leased = queue.receive();
  t.deepEqual([leased.length, queue.receive()], [DRAINING_LEASES_MAX, []]);
  queue.ack(leased);
  t.is(queue.drain().length, 1);
});

test('releases part of a burst of due messages per instance, and lets no later one overtake the rest', (t) => {
  const queue = largeQueue(INSTANCE_STEPS_MAX, { body: 'm', delay_ms: 10 });
  queue.send([{ body: 'a1', key: 'a', delay_ms: 10 }]);
  queue.advance(10);
  queue.send([{ body: 'a2', key: 'a', delay_ms: 0 }]);
  const { ready = 0, delayed = 0 } = queue.counts() ?? {};
  t.true(ready > 0 && delayed > 2, `${ready} are ready`);
  t.deepEqual(queue.drain().slice(INSTANCE_STEPS_MAX), ['a1', 'a2']);
});

test('shares the steps of an instance among its commands, and leaves a few for each other partition', (t) => {
  const burst = largeQueue(3 * INSTANCE_STEPS_MAX, { body: 'm', delay_ms: 10 });
  const other = new TestQueue({}, undefined, burst.replica, 2);
  other.send([{ body: 'due', delay_ms: 10 }]);
  const stamp = { clock_ms: 10, wall_ms: START_MS + 10, stamped_by: 7, level: 3 };
  const commands = [burst, burst, burst, other].map(({ target }) => ({
    bytes: Buffer.concat(encodePartitionCommand(stamp, { ...target, tick: {} })),
    offset: 0,
  }));
  burst.replica.machine.apply(0, burst.replica.log.length + 1, commands);
  t.true(burst.partition.messages.count <= INSTANCE_STEPS_MAX);
  t.is(other.counts()?.ready, 1);
});

test('ends, redrives and expires INSTANCE_STEPS_MAX messages per instance', (t) => {
  const count = INSTANCE_STEPS_MAX + 1;
  const queue = largeQueue(count, undefined, { max_attempts: 1 });
  for (let left = count; left > 0; left -= 1_000) queue.receive();
  queue.tick(LEASE_MS);
  like(t, queue.counts(), { dead: INSTANCE_STEPS_MAX, in_flight: 1 });
  queue.tick();
  const redrive = { redrive: true, before: queue.partition.end_position };
  t.deepEqual([queue.apply('dead_letters', redrive), queue.apply('dead_letters', redrive)], [INSTANCE_STEPS_MAX, 1]);
  queue.update({ retention_ms: 1 });
  t.deepEqual([queue.tick(1).get('group1'), queue.tick().get('group1')], [INSTANCE_STEPS_MAX, 1]);
  t.deepEqual(queue.group().accountedFor(), queue.group().ledger.entered);
});

test('revokes the retries of a replayed group over several instances, and leases nothing meanwhile', (t) => {
  const count = 3 * INSTANCE_STEPS_MAX;
  const queue = largeQueue(count);
  for (let left = count; left > 0; left -= 1_000) queue.nack(queue.receive(), { delay_ms: 60_000 });
  t.is(queue.apply('replay', { since_ms: 0 }), count);
  t.is(queue.group().unsettled.count, 2 * INSTANCE_STEPS_MAX);
  t.deepEqual(queue.receive(), []);
  queue.tick();
  like(t, queue.receive({ max: 1 }), [{ id: 1, attempt: 1 }]);
  t.is(queue.drain().length, count - 1);
});

/** Makes a group forget the endings of its older leases. */
function releaseMany(queue: TestQueue): void {
  queue.send(Array(1_000).fill('m'));
  for (let ended = 0; ended <= ENDED_LEASES_MAX; ended += 1_000) queue.release(queue.receive());
}

test('remembers at most ENDED_LEASES_MAX endings, and accepts no ack for a forgotten one', (t) => {
  const queue = largeQueue(1);
  const lost = queue.receive();
  queue.release(lost);
  releaseMany(queue);
  t.true(queue.group().leases.size <= ENDED_LEASES_MAX);
  t.deepEqual(queue.ack(lost), [false]);
});

test('answers the repeated ack of a long job like the first, however many leases ended while it ran', (t) => {
  const queue = largeQueue(1);
  const long = queue.receive();
  releaseMany(queue);
  t.deepEqual([queue.ack(long), queue.ack(long)], [[true], [true]]);
});
