/** Counts and bounds that must hold in whatever order, and however often, the commands arrive. */
import test from 'ava';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { type Durations, GroupDurations, Timings } from '../../../../../src/ts/store/delivery/timings.js';
import { partsOf } from '../../../../../src/ts/store/features/dedup/state/digest_columns.js';
import { EarlierIds } from '../../../../../src/ts/store/features/dedup/state/earlier_ids.js';
import { skipCounters } from '../../../../../src/ts/store/features/restores/state/counter_floor.js';
import { returningOf } from '../../../../../src/ts/store/features/returns/state/returning.js';
import { hasFutureTimes } from '../../../../../src/ts/store/features/time/state/future_times.js';
import { digestOf } from '../../../../../src/ts/store/queue/digests.js';
import type { DeliveryRows } from '../../../../../src/ts/store/queue/tables/delivery.js';
import { DeliveryHeap } from '../../../../../src/ts/store/queue/tables/delivery_heap.js';
import { ackWith, forwarded } from '../../forwarding/fixture.js';
import { keyed, LEASE_MS, type Leased, START_MS, TestQueue } from './fixture.js';

const numbered = (length: number) => Array.from({ length }, (_, at) => String(at));

for (const [when, delay_ms] of Object.entries({ before: 1, after: LEASE_MS + 1 })) {
  test(`each message has had one attempt when its lease is revived twice ${when} its expiry`, (t) => {
    const queue = new TestQueue();
    queue.send([...keyed('a1', 'a2', 'a3', 'b1'), 'plain']);
    const leased = queue.receive({ per_key: 3 });
    queue.tick(delay_ms);
    for (const round of ['first', 'second']) {
      queue.settle(leased, { action: SettleAction.EXTEND, duration_ms: -1, revives: true });
      const attempts = leased.map(({ id }) => queue.group().unsettled.get(id)?.attempts);
      t.deepEqual(attempts, [1, 1, 1, 1, 1], round);
    }
  });
}

for (const limit of ['concurrency', 'tenant_concurrency']) {
  test(`refused acks free each slot of ${limit} once, in any order`, (t) => {
    for (const order of ['012', '021', '102', '120', '201', '210', '2210', '1100']) {
      const queue = new TestQueue({ [limit]: 3 });
      queue.send(keyed('a1', 'a2', 'a3').map((message) => ({ ...message, tenant: 't' })));
      const leased = queue.receive({ per_key: 3 });
      queue.send(numbered(9).map((body) => ({ body, tenant: 't' })));
      for (const at of order) ackWith(queue, [leased[Number(at)] as Leased], [[forwarded('x')]], [0]);
      t.is(queue.receive().length, 3, order);
    }
  });
}

test('the histograms count each wait and each attempt once, although every request arrives twice', (t) => {
  const queue = new TestQueue();
  const durations = new GroupDurations();
  const timings = new Timings(queue.group(), durations);
  queue.send(['a', 'b']);
  for (const [request_id, duration_ms] of Object.entries({ first: 100, second: 1_000 })) {
    let leased: Leased[] = [];
    for (const delay_ms of [10, 5]) {
      queue.advance(delay_ms);
      leased = queue.receive({ request_id });
      timings.granted(leased, queue.wall_ms);
    }
    queue.advance(duration_ms - 5);
    const [ids, leases] = [leased.map(({ id }) => id), leased.map(({ lease }) => lease)];
    for (const _ of [1, 2]) timings.settling(ids, leases, queue.wall_ms)(queue.nack(leased, { delay_ms: 0 }));
  }
  const totalsOf = ({ counts, sum_ms }: Durations) => ({ count: counts.reduce((sum, each) => sum + each), sum_ms });
  t.deepEqual(totalsOf(durations.waiting), { count: 2, sum_ms: 20 });
  t.deepEqual(totalsOf(durations.running), { count: 4, sum_ms: 2_200 });
});

test('after a restore, ids and leases continue above all that the lost state can have issued', (t) => {
  const queue = new TestQueue({}, [{ group_id: 1 }, { group_id: 2 }]);
  queue.replica.twin = null;
  queue.send(['a']);
  const lost = queue.receive();
  skipCounters(queue.partition, (counter) => counter + 1_000);
  t.deepEqual(queue.ack(lost), [false]);
  t.true((queue.send(['b']).ids[0] ?? 0) > 1_000);
  for (const group_id of [1, 2]) {
    const are_new = queue.receive({ group_id }).map(({ lease }) => lease > 1_000);
    t.deepEqual(are_new, [true, true]);
  }
});

// The fixture holds a snapshot during each command, and fails if its bytes change.
test('a reset of the time changes no snapshot that is being written', (t) => {
  const queue = new TestQueue({ dedup_window_ms: 3_600_000 });
  queue.tick(0, 2 ** 30);
  queue.send([{ body: 'early', dedup_id: 'early' }]);
  queue.wall_ms += 600_000;
  queue.send(numbered(300).map((body) => ({ body, dedup_id: body })));
  queue.ack(queue.receive({ max: 5 }));
  queue.nack(queue.receive({ max: 5 }), { dead: true });
  queue.receive({ max: 5 });
  queue.wall_ms = START_MS + 10;
  queue.apply('reset_time', { to_ms: queue.wall_ms }, { queue_uid: 0 });
  t.true(hasFutureTimes(queue.partition, queue.state.wall_ms));
  for (let ticks = 0; ticks < 5; ticks += 1) queue.tick(1);
  t.false(hasFutureTimes(queue.partition, queue.state.wall_ms));
});

for (const [name, has_oldest] of Object.entries({ 'in order': false, 'behind one that stays': true })) {
  test(`the gaps of deliveries that leave ${name} stay bounded`, (t) => {
    const indexes = new Map<number, number>();
    const rows = {
      float: (row: number) => row,
      heapIndex: (row: number) => indexes.get(row),
      setHeapIndex: (row: number, index: number) => indexes.set(row, index),
    };
    const heap = new DeliveryHeap(rows as unknown as DeliveryRows);
    for (let row = 1; row <= 1_000; row += 1) {
      heap.add(row);
      if (row > (has_oldest ? 11 : 10)) heap.remove(row - 10);
    }
    t.is(heap.size, has_oldest ? 11 : 10);
    t.true(Math.max(...Array.from(indexes.values(), Math.abs)) < 100);
  });
}

const ENDINGS: Record<string, (queue: TestQueue, leased: Leased) => unknown> = {
  acknowledged: (queue, leased) => queue.ack([leased]),
  rejected: (queue, leased) => queue.nack([leased], { dead: true }),
  cancelled: (queue, { id }) => queue.apply('cancel', id),
};

for (const [ending, end] of Object.entries(ENDINGS)) {
  test(`a key continues after its leased messages are ${ending} in any order`, (t) => {
    for (const order of ['012', '021', '102', '120', '201', '210']) {
      const queue = new TestQueue();
      queue.replica.twin = null;
      queue.send(keyed('a1', 'a2', 'a3', 'a4'));
      const leased = queue.receive({ per_key: 3 });
      t.deepEqual(queue.receive(), []);
      for (const at of order) end(queue, leased[Number(at)] as Leased);
      queue.tick(LEASE_MS + 60_000);
      t.true(queue.drain().includes('a4'), order);
    }
  });
}

test('a return forgets exactly the messages that have been sent', (t) => {
  const queue = new TestQueue();
  queue.apply('returns', { take: queue.send(['a', 'b', 'c']).ids });
  const returning = returningOf(queue.partition).refs;
  for (const left of [2, 1, 0]) {
    const sent_before = (returning.first?.position ?? 0) + 1;
    for (const _ of [1, 2]) queue.apply('returns', { sent_before });
    t.is(returning.count, left);
  }
});

test('of the earlier messages with one dedup id, a lookup finds the one that ended last', (t) => {
  const [earlier, digest] = [new EarlierIds(), digestOf('order')];
  for (const id of [1, 2, 3]) {
    earlier.add(id, partsOf(digest));
    earlier.open(id);
  }
  for (const id of [2, 3, 1]) {
    earlier.close(id);
    t.is(earlier.findLast(digest), id);
  }
  earlier.forget(1);
  t.not(earlier.findLast(digest), 1);
});
