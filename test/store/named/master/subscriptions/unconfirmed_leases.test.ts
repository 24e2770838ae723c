/** The master's record of the leases that their workers have yet to confirm. */
import test from 'ava';
import type { Init, SettleCommand } from '../../../../../src/ts/protocol/messages.js';
import { UnconfirmedLeases } from '../../../../../src/ts/store/delivery/subscriptions/unconfirmed_leases.js';
import type { QueueContext } from '../../../../../src/ts/store/host/context.js';
import { type Leased, TestQueue } from '../../replicated/leases/fixture.js';
import { entriesLeftBy } from '../../retained_entries.js';

const LEASE_MS = 1_000;

/** A partition with four ready messages, whose master remembers up to two leases. */
function start() {
  const queue = new TestQueue();
  queue.replica.twin = null;
  queue.send(['a', 'b', 'c', 'd']);
  const target = { ...queue.target, group_id: 1 };
  /** The ids of the messages whose release was proposed, and the number of looks at the partition. */
  const seen = { released: [] as number[], looks: 0 };
  const context = {
    limits: { unconfirmed_leases_max: 2 },
    options: {},
    paxosGroupOf: () => 0,
    find() {
      seen.looks += 1;
      return queue.partition;
    },
    apply: async (_target: object, _operation: string, { settlement }: Init<SettleCommand>) =>
      seen.released.push(...(settlement?.ids ?? [])),
  };
  const unconfirmed = new UnconfirmedLeases(context as unknown as QueueContext);
  const lease = (lease_ms = LEASE_MS) => queue.receive({ max: 1, lease_ms });
  const remember = (grants: Leased[], lease_ms = LEASE_MS) => unconfirmed.add(target, grants, lease_ms);
  /** Leases a message, and returns whether its worker must confirm that. */
  const add = (lease_ms = LEASE_MS) => remember(lease(lease_ms), lease_ms);
  return { queue, target, seen, unconfirmed, lease, remember, add };
}

test('an empty reply needs no confirmation', (t) => {
  t.false(start().remember([]));
});

test('a lease needs a confirmation from 500 ms on', (t) => {
  const { add } = start();
  t.deepEqual([add(499), add(500)], [false, true]);
});

test('the leases beyond the limit count as confirmed, until a confirmation makes room', (t) => {
  const { add, unconfirmed, target } = start();
  t.deepEqual([add(), add(), add()], [true, true, false]);
  t.is(unconfirmed.confirm(target, [1, 3]), 1);
  t.true(add());
});

test('a lease that a repeated request returns again takes room once', (t) => {
  const { lease, remember, add } = start();
  const grants = lease();
  for (const _ of [1, 2]) remember(grants);
  t.true(add());
});

test('a release makes room, and is proposed once', (t) => {
  const { add, unconfirmed, seen } = start();
  for (const lease_ms of [LEASE_MS, 2 * LEASE_MS]) add(lease_ms);
  for (const clock_ms of [LEASE_MS, 2 * LEASE_MS]) unconfirmed.releaseDue(0, clock_ms);
  t.deepEqual(seen.released, [1, 2]);
  t.true(add());
});

test('a lease that has already expired is not released', (t) => {
  const { queue, lease, remember, unconfirmed, seen } = start();
  const grants = lease();
  remember(grants);
  queue.tick(LEASE_MS);
  unconfirmed.releaseDue(0, 100 * LEASE_MS);
  t.deepEqual(seen.released, []);
});

test('a deposed master releases nothing, because the next one gets the confirmations', (t) => {
  const { add, unconfirmed, seen } = start();
  add();
  unconfirmed.forget(0);
  unconfirmed.releaseDue(0, LEASE_MS);
  t.deepEqual(seen.released, []);
});

test('a command examines no lease until the next one is due', (t) => {
  const { add, unconfirmed, seen } = start();
  for (const lease_ms of [LEASE_MS, 2 * LEASE_MS]) add(lease_ms);
  unconfirmed.releaseDue(0, LEASE_MS);
  const { looks } = seen;
  unconfirmed.releaseDue(0, 2 * LEASE_MS - 1);
  t.is(seen.looks, looks);
});

test('a group whose leases have been released leaves nothing in the record', (t) => {
  const { lease, remember, unconfirmed } = start();
  const grants = lease();
  const left = entriesLeftBy(() => {
    remember(grants);
    unconfirmed.releaseDue(0, LEASE_MS);
  });
  t.is(left, 1, 'only the entry of the Paxos group stays');
});
