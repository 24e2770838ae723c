import { setImmediate as turn } from 'node:timers/promises';
import test from 'ava';
import { Lease } from '../../../src/ts/sdk/working/lease.js';
import { LeaseKeeper } from '../../../src/ts/sdk/working/lease_keeper.js';
import { gate } from './fixture.js';

const LEASE_MS = 600_000;

/** Returns a lease with `left_ms` to go, and the durations of its extensions, which succeed once `reply` opens. */
function leaseWith(left_ms: number) {
  const asked: number[] = [];
  const reply = gate();
  const add = (_receipt: string, { lease_ms }: { lease_ms: number }) => asked.push(lease_ms) && reply.opened;
  const granted_ms = performance.now() - LEASE_MS + left_ms;
  return { asked, reply, lease: new Lease({ extend: { add } } as never, {} as never, LEASE_MS, granted_ms) };
}

test('a handler cannot shorten a lease that its worker keeps alive', async (t) => {
  const { asked, reply, lease } = leaseWith(LEASE_MS);
  reply.open();
  await lease.extend(5);
  const keeper = new LeaseKeeper(LEASE_MS);
  t.teardown(() => keeper.close());
  keeper.hold(lease);
  await lease.extend(5);
  t.deepEqual(asked, [5, LEASE_MS]);
});

test("a worker's extension does not undo a longer one that is in flight", async (t) => {
  const { asked, reply, lease } = leaseWith(LEASE_MS / 2);
  const extended = lease.extend(10 * LEASE_MS);
  const keeper = new LeaseKeeper(LEASE_MS);
  t.teardown(() => keeper.close());
  const held = keeper.hold(lease);
  while (held.extend_after_ms === 0) await turn();
  reply.open();
  await extended;
  while (held.extend_after_ms === Number.POSITIVE_INFINITY) await turn();
  t.deepEqual(asked, [10 * LEASE_MS]);
});
