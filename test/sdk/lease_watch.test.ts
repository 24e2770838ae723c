import test from 'ava';
import type { Lease } from '../../src/ts/sdk/leases/lease.js';
import { LeaseWatch } from '../../src/ts/sdk/leases/lease_watch.js';
import type { Transport } from '../../src/ts/sdk/transport/transport.js';
import { until } from '../support/waiting.js';

test('the watch of a single lease is renewed after an empty reply, and ends with the lease', async (t) => {
  const signals: AbortSignal[] = [];
  const watch = async (_queue: string, _body: object, signal: AbortSignal) =>
    signals.push(signal) === 1 ? { revoked: [] } : new Promise(() => undefined);
  const lease = { json: { receipt: 'a' }, until_ms: Number.POSITIVE_INFINITY };
  new LeaseWatch({ watch } as unknown as Transport, 'jobs').add(lease as Lease);
  await until('the watch is renewed', () => signals.length > 1);
  lease.until_ms = 0;
  await until('the watch has ended', () => signals[1]?.aborted === true);
  t.is(signals.length, 2);
});

test('leases that do not fit into one call are watched by further calls, each lease once', async (t) => {
  const sizes: number[] = [];
  const watch = (_queue: string, { receipts }: { receipts: string[] }) =>
    new Promise(() => sizes.push(receipts.length));
  const leases = Array.from({ length: 2_001 }, () => ({ json: { receipt: 'a' }, until_ms: Number.POSITIVE_INFINITY }));
  const watcher = new LeaseWatch({ watch } as unknown as Transport, 'jobs');
  for (const lease of [...leases, ...leases]) watcher.add(lease as Lease);
  await until('three calls have begun', () => sizes.length >= 3);
  t.deepEqual(sizes, [1_000, 1_000, 1]);
  t.true(leases.every((lease) => watcher.has(lease as Lease)));
});
