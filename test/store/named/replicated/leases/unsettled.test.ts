/** The rows, heaps and lease numbers of a group's unsettled messages. */
import { mock } from 'node:test';
import test from 'ava';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { ENDED_LEASES_MAX, RECONCILED_READS_MAX } from '../../../../../src/ts/store/queue/limits.js';
import { DeliveryRows, DeliveryState, RowField } from '../../../../../src/ts/store/queue/tables/delivery.js';
import { LeaseNumbers, NACK_OF_ABORTED } from '../../../../../src/ts/store/queue/tables/lease_numbers.js';
import { RowTable } from '../../../../../src/ts/store/queue/tables/row_table.js';
import { Unsettled } from '../../../../../src/ts/store/queue/tables/unsettled.js';
import { like } from '../../../../support/like.js';
import { encoded, refAt, SteppedQueue, upTo } from './stepped.js';

const { IN_FLIGHT, BACKOFF } = DeliveryState;
const KEYED = { key_hash: 7 };

function restored(unsettled: Unsettled): Unsettled {
  const copy = new Unsettled();
  copy.decode(encoded(unsettled));
  return copy;
}

test('a new message gets the lowest free row, also in a page that was full', (t) => {
  const rows = new DeliveryRows();
  for (const position of upTo(40)) rows.allocate(refAt(position));
  rows.free(3);
  t.is(rows.allocate(refAt(41)), 3);
});

test.serial('a page that a snapshot refers to is copied once', (t) => {
  const rows = new DeliveryRows();
  const row = rows.allocate(refAt(1));
  encoded(rows);
  const copies = mock.method(ArrayBuffer.prototype, 'slice').mock;
  t.teardown(() => copies.restore());
  for (const lease of upTo(3)) rows.setFloat(row, RowField.lease, lease);
  t.is(copies.callCount(), 1);
});

test('a shift of the deadlines also moves those that have arrived out of order', (t) => {
  const unsettled = new Unsettled();
  const deliveries = [20, 10].map((due_ms, at) => unsettled.add(refAt(at + 1), BACKOFF, due_ms));
  unsettled.shiftDeadlines(100);
  t.deepEqual(
    deliveries.map(({ due_ms }) => due_ms),
    [120, 110],
  );
});

test('a lease becomes a backoff that ends at the same time', (t) => {
  const unsettled = new Unsettled();
  const delivery = unsettled.add(refAt(1), IN_FLIGHT, 10);
  unsettled.setState(delivery, BACKOFF, 10);
  t.is(delivery.state, BACKOFF);
});

test('a backoff keeps its marks until its time changes', (t) => {
  const unsettled = new Unsettled();
  const delivery = unsettled.add(refAt(1), BACKOFF, 10);
  delivery.is_postponed = true;
  unsettled.setState(delivery, BACKOFF, 10);
  t.true(delivery.is_postponed);
  unsettled.setState(delivery, BACKOFF, 20);
  t.false(delivery.is_postponed);
});

test('the waits of level 4 are counted apart from the retries', (t) => {
  const unsettled = new Unsettled();
  const [retry, workflow] = [unsettled.add(refAt(1), BACKOFF, 10), unsettled.add(refAt(2), IN_FLIGHT, 10)];
  unsettled.suspend(workflow, 20);
  like(t, unsettled, { retry_count: 1, suspended_count: 1 });
  unsettled.remove(retry);
  like(t, unsettled, { retry_count: 0, suspended_count: 1 });
  unsettled.remove(workflow);
  like(t, unsettled, { retry_count: 0, suspended_count: 0 });
});

test('the next message of a key moves from the blocked to the ready ones when the first is removed', (t) => {
  const unsettled = new Unsettled();
  const first = unsettled.add(refAt(1, KEYED));
  unsettled.add(refAt(2, KEYED));
  unsettled.remove(first);
  t.is(unsettled.blocked.size, 0);
  t.is(unsettled.ready.first?.id, 2);
});

test('after a restore, a new message follows the last of its key, although that has a lower row', (t) => {
  const unsettled = new Unsettled();
  const other = unsettled.add(refAt(1));
  unsettled.add(refAt(2, KEYED));
  unsettled.remove(other);
  unsettled.add(refAt(3, KEYED));
  t.is(restored(unsettled).add(refAt(4, KEYED)).previous?.id, 3);
});

test('unsettled messages name the instances of their records, and follow a copy', (t) => {
  const unsettled = new Unsettled();
  for (const position of [1, 2]) unsettled.add(refAt(position));
  t.is(unsettled.firstInstance(), 1);
  t.deepEqual([...unsettled.olderThan(2)], [refAt(1)]);
  const copy = refAt(1, { instance: 9, offset: 30 });
  unsettled.relocate(copy);
  t.deepEqual(unsettled.get(1)?.ref, copy);
});

test('reconciliation reads RECONCILED_READS_MAX unsettled messages one by one, and trusts the sum of more', (t) => {
  const group = new SteppedQueue().group();
  group.unsettled.sum.count = RECONCILED_READS_MAX;
  t.is(group.accountedFor().count, 0);
  group.unsettled.sum.count += 1;
  t.is(group.accountedFor().count, RECONCILED_READS_MAX + 1);
});

test('a lease that is acknowledged leaves no stored ending', (t) => {
  const queue = new SteppedQueue();
  queue.add('a');
  queue.drain();
  t.is(queue.group().leases.size, 0);
});

function releaseLeases(leases: LeaseNumbers, count: number): void {
  for (let left = count; left > 0; left -= 1) leases.end(leases.issue(), SettleAction.RELEASE);
}

test('a group remembers ENDED_LEASES_MAX endings', (t) => {
  const leases = new LeaseNumbers();
  releaseLeases(leases, ENDED_LEASES_MAX);
  t.is(leases.endingOf(1), SettleAction.RELEASE);
});

test('the ack of a lease that is older than all remembered endings can be repeated', (t) => {
  const queue = new SteppedQueue();
  queue.add('a');
  const leased = queue.receive();
  releaseLeases(queue.group().leases, ENDED_LEASES_MAX + 1);
  queue.ack(leased);
  t.deepEqual(queue.ack(leased), [true]);
});

test('a nack that has ended its message as aborted counts as a nack', (t) => {
  const leases = new LeaseNumbers();
  leases.end(leases.issue(), NACK_OF_ABORTED);
  t.is(leases.endingOf(1), SettleAction.NACK);
});

test('skipped lease numbers do not count as issued, and the earlier endings are freed', (t) => {
  const leases = new LeaseNumbers();
  releaseLeases(leases, 2);
  leases.skipThrough(1_000);
  like(t, leases, { issued: 2, last: 1_000, size: 0 });
});

test('a table of rows returns a row under the names of its columns', (t) => {
  const table = new RowTable({ started_ms: 'time_ms' } as const);
  const row = { key: 5, started_ms: 70 };
  table.put(row);
  t.deepEqual(table.get(5), row);
  t.deepEqual(table.firstFrom(1), row);
});
