/** A run of messages must leave the same results and the same snapshot as its messages leave one at a time. */

import { deepStrictEqual, ok } from 'node:assert';
import test from 'ava';
import type { QueueSettings } from '../../../../../src/ts/protocol/messages.js';
import { BATCH_BYTES_MAX } from '../../../../../src/ts/protocol/queues/limits.js';
import { StrictOrder } from '../../../../../src/ts/protocol/queues/strict_order.js';
import { StoreStateMachine } from '../../../../../src/ts/store/host/state/state_machine.js';
import { mix } from '../../../../../src/ts/store/queue/digests.js';
import { COMMAND_OFFSET, type Leased, type Message, Replica, snapshotOf, TestQueue } from './fixture.js';

/** Applies every command a second time, on a machine whose partitions take one message at a time. */
class ComparedReplica extends Replica {
  override twin = null;
  readonly #singly = new StoreStateMachine(1);

  override apply(parts: readonly Uint8Array[]): unknown {
    const result = super.apply(parts);
    for (const partition of this.#singly.features(0).partitions.values())
      Object.defineProperty(partition, 'allows_runs', { value: false });
    const instance = this.log.length;
    const commands = [{ bytes: Buffer.concat(parts), offset: COMMAND_OFFSET }];
    deepStrictEqual([result], this.#singly.apply(0, instance, commands));
    ok(snapshotOf(this.machine).equals(snapshotOf(this.#singly)), `the snapshots are equal after command ${instance}`);
    return result;
  }
}

function comparedQueue(settings: Partial<QueueSettings> = {}, groups = 1, level?: number): TestQueue {
  const entries = Array.from({ length: groups }, (_, index) => ({ group_id: index + 1 }));
  return new TestQueue(settings, entries, Object.assign(new ComparedReplica(), level && { level }));
}

function batchOf(length: number, fields: () => Partial<Message> = () => ({})): Message[] {
  return Array.from({ length }, (_, index) => ({ body: `m${index}`, ...fields() }));
}

test('sends, leases and acknowledges a batch without scheduling its single messages', (t) => {
  const queue = comparedQueue();
  const { scheduler } = queue.partition.laneGroup(1);
  const count = scheduler.count.bind(scheduler);
  const counted: (number | undefined)[] = [];
  scheduler.count = (lane, from, to, messages) => {
    counted.push(messages);
    count(lane, from, to, messages);
  };
  queue.send([...batchOf(99), { body: 'last', key: 'a' }]);
  queue.ack(queue.receive());
  t.deepEqual(counted, [100, 100, 100]);
});

test('messages with ids of the mode once form runs too', (t) => {
  const queue = comparedQueue({ history_ms: 100, dedup_window_ms: 300 });
  let number = 0;
  for (let round = 0; round < 8; round += 1) {
    queue.send(batchOf(20, () => ({ dedup_id: `d${number++ % 50}`, dedup_mode: 'once' })));
    if (round % 2 === 0) queue.nack(queue.receive({ max: 2 }), { dead: true });
    queue.drain();
    queue.tick(150);
    t.true(queue.partition.allows_runs);
  }
  t.true(queue.partition.sent > 50 && queue.partition.sent < number);
});

test('runs cross the chunks of the table, the pages of the bitmaps and the entries of the log of ends', (t) => {
  const queue = comparedQueue();
  for (let sends = 0; sends < 5; sends += 1) queue.send(batchOf(900));
  queue.advance(100);
  t.is(queue.drain().length, 4_500);
});

test('a run marks what each filter skips as its single messages do', (t) => {
  const groups = [['a'], ['a', 'b'], ['d']].map((kinds, index) => ({ group_id: index + 1, kinds }));
  const queue = new TestQueue({}, groups, new ComparedReplica());
  const kinds = ['a', 'b', 'c', '', 'a'];
  for (let sends = 0; sends < 5; sends += 1)
    queue.send(batchOf(180).flatMap(({ body }) => kinds.map((kind) => ({ body, kind, key: kind }))));
  t.deepEqual(
    groups.map(({ group_id }) => queue.partition.laneGroup(group_id).in_backlog.count),
    [1_800, 2_700, 0],
  );
  t.is(queue.partition.unmatched, 1_800);
});

test('a run ends where the reply is full', (t) => {
  const queue = comparedQueue();
  queue.send(batchOf(5, () => ({ body: 'x'.repeat(BATCH_BYTES_MAX / 4) })));
  t.is(queue.receive().length, 4);
});

test('runs keep the times of messages that a reset has left in the future', (t) => {
  const queue = comparedQueue();
  queue.send(batchOf(3));
  queue.advance(1_000);
  queue.send(batchOf(3));
  queue.wall_ms -= 500;
  queue.apply('reset_time', { to_ms: queue.wall_ms });
  queue.send(batchOf(3));
  t.is(queue.drain().length, 9);
});

const WORKLOADS: Record<string, { keys: number; groups: number; settings?: Partial<QueueSettings> }> = {
  'without keys': { keys: 0, groups: 1 },
  'with few keys': { keys: 5, groups: 1 },
  'with many keys and two groups': { keys: 200, groups: 2 },
  'with strict order': { keys: 200, groups: 2, settings: { strict_order: StrictOrder.ALWAYS } },
  'with limits': { keys: 200, groups: 1, settings: { concurrency: 30, tenant_rate_per_s: 700, history_ms: 0 } },
};

for (const [name, { keys, groups, settings }] of Object.entries(WORKLOADS)) {
  test(`random batches ${name} have the effects of their single messages`, (t) => {
    let draws = 0;
    const below = (limit: number): number => (mix(++draws) >>> 0) % limit;
    // With stable keys, the first `dedup_id` would end the use of runs.
    const queue = comparedQueue({ lease_ms: 300, max_attempts: 3, ...settings }, groups, 8);
    const held: Leased[][] = [];
    const takeHeld = (): Leased[] => held.splice(below(2), 1).flat();
    const withKey = (): Partial<Message> => (keys > 0 && below(5) > 0 ? { key: `k${below(keys)}` } : {});
    const usual: ((group_id: number) => unknown)[] = [
      () => queue.send(batchOf(1 + below(30), withKey)),
      (group_id) => held.push(queue.receive({ group_id, max: 1 + below(80), request_id: `r${below(30)}` })),
      () => queue.ack(takeHeld()),
    ];
    const rare: typeof usual = [
      () => queue.send(batchOf(6, () => ({ dedup_id: `d${below(20)}` }))),
      () => queue.send(batchOf(6, () => ({ priority: 3 + below(3), delay_ms: below(30) }))),
      (group_id) => held.push(queue.receive({ group_id, per_key: 3 })),
      () => queue.ack(takeHeld().reverse()),
      () => queue.ack(held[0]?.filter(() => below(4) > 0) ?? []),
      () => queue.nack(takeHeld(), { dead: below(2) === 0, delay_ms: 10 }),
      () => queue.tick(200),
      (group_id) => queue.apply('dead_letters', { redrive: true, before: queue.partition.end_position }, { group_id }),
      (group_id) => queue.apply('replay', { since_ms: queue.wall_ms - 200 }, { group_id }),
    ];
    for (let step = 0; step < 300; step += 1) {
      const actions = below(4) === 0 ? rare : usual;
      queue.advance(below(12));
      actions[below(actions.length)]?.(1 + below(groups));
    }
    t.true(queue.partition.allows_runs);
    t.true(queue.group().ledger.outcomes.acknowledged > 50);
  });
}
