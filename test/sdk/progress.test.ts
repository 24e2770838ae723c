// Reports of progress that fail.
import test from 'ava';
import { now } from '../../src/ts/sdk/base/clock.js';
import { PhxQueueError } from '../../src/ts/sdk/base/errors.js';
import type { ReceivedJson } from '../../src/ts/sdk/formats/wire.js';
import { expiryError, Lease, type OnSettled, type Settlers } from '../../src/ts/sdk/leases/lease.js';
import { Repeater } from '../../src/ts/sdk/leases/repeater.js';

const OUTAGE = new PhxQueueError('unavailable', 'no majority', { retryable: true });

function failingLease(error: PhxQueueError, is_kept = true): Lease {
  const extend = { add: (_json: unknown, _fields: unknown, onEnd: OnSettled) => onEnd(error) };
  const lease = new Lease({ extend } as unknown as Settlers, {} as ReceivedJson, 60_000, now());
  if (is_kept) lease.keep(new Repeater({ is_closing: false }, () => undefined));
  return lease;
}

test('an outage fails a report only once the worker has given up the message', async (t) => {
  for (const error of [OUTAGE, new PhxQueueError('bad_reply', 'the page of a proxy', { status: 500 })]) {
    const lease = failingLease(error);
    const { until_ms } = lease;
    await t.notThrowsAsync(lease.report('1'));
    t.is(lease.until_ms, until_ms);
    lease.abort(expiryError());
    await t.throwsAsync(lease.report('2'), { is: error });
  }
});

test('a refusal fails a report', async (t) => {
  for (const code of ['lease_lost', 'forbidden'] as const)
    await t.throwsAsync(failingLease(new PhxQueueError(code, 'refused')).report('1'), { code });
});

test('a caller that keeps its own lease learns of an outage', async (t) => {
  await t.throwsAsync(failingLease(OUTAGE, false).report('1'), { is: OUTAGE });
});
