import test from 'ava';
import type { Transport } from '../../src/ts/sdk/transport/transport.js';
import type { Lease } from '../../src/ts/sdk/working/lease.js';
import { LeaseWatch } from '../../src/ts/sdk/working/lease_watch.js';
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
