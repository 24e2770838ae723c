/** An ack whose messages find no room, against settlers that the test scripts. */
import test, { type ExecutionContext } from 'ava';
import { PhxQueueError } from '../../src/ts/sdk/base/errors.js';
import { Lease } from '../../src/ts/sdk/leases/lease.js';
import type { OnEnd } from '../../src/ts/sdk/leases/settler.js';
import { KeyRun, type RunHost } from '../../src/ts/sdk/working/key_run.js';
import { type KeptLease, LeaseKeeper } from '../../src/ts/sdk/working/lease_keeper.js';
import { ackWithSends } from '../../src/ts/sdk/working/sending_ack.js';
import { like } from '../support/like.js';

const LEASE_MS = 600_000;

/** Returns a keeper whose acks fail with `codes` and then succeed. `requests` lists all settlements. */
function setUp(t: ExecutionContext, ...codes: string[]) {
  const requests: [action: string, fields: object | undefined][] = [];
  const settler = (action: string) => ({
    add(_message: object, fields: object | undefined, onEnd: OnEnd): void {
      requests.push([action, action === 'ack' ? undefined : fields]);
      const code = action === 'ack' ? codes.shift() : undefined;
      queueMicrotask(() => onEnd(code === undefined ? undefined : new PhxQueueError(code, code)));
    },
  });
  const keeper = new LeaseKeeper(LEASE_MS);
  t.teardown(() => keeper.close());
  const settlers = { ack: settler('ack'), release: settler('release') };
  const keep = (key?: string): KeptLease => {
    const lease = new Lease(settlers as never, { key } as never, LEASE_MS, performance.now());
    lease.handler.sends = [{ queue: 'next' }];
    return keeper.keep(lease);
  };
  const ack = (kept: KeptLease, isWanted = () => true, onFull: () => void = () => undefined) =>
    ackWithSends(kept, keeper, undefined, isWanted, onFull);
  return { keeper, requests, keep, ack };
}

const ACK = ['ack', undefined];

test('an ack is repeated only while its messages have no room', async (t) => {
  const { requests, keep, ack } = setUp(t, 'queue_full', 'store_full', 'forbidden');
  await t.throwsAsync(ack(keep()), { code: 'forbidden' });
  t.deepEqual(requests, [ACK, ACK, ACK]);
});

test('an ack that waits for room ends with its lease', async (t) => {
  const { requests, keep, ack } = setUp(t, 'queue_full');
  const kept = keep();
  await t.throwsAsync(
    ack(kept, undefined, () => kept.lease.notify('revoked')),
    { code: 'lease_lost' },
  );
  t.deepEqual(requests, [ACK]);
});

test('an ack that waits for room gives its message back when the worker stops', async (t) => {
  const { requests, keep, ack } = setUp(t, 'queue_full');
  await ack(keep(), () => false);
  t.deepEqual(requests, [ACK, ['release', undefined]]);
});

test('a worker postpones a message once a thousand others wait for room', async (t) => {
  const { keeper, requests, keep, ack } = setUp(t, 'queue_full', 'queue_full');
  const first = keep();
  keeper.setAside(first);
  for (let count = 1; count < 1_000; count += 1) keeper.setAside(keep());
  await ack(keep());
  t.deepEqual(requests.splice(0), [ACK, ['release', { delay_ms: 30_000 }]]);
  t.false(keeper.workflows.freeSlot(keep().lease), 'a step that waits for space keeps its slot');
  await ack(first);
  t.deepEqual(requests, [ACK, ACK], 'a message that waits already keeps its place');
});

test('the messages of a key wait together, and one that the worker has dropped takes no place', (t) => {
  const { keeper, keep } = setUp(t);
  const [first, second, other, dropped] = [keep('k'), keep('k'), keep('other'), keep()];
  keeper.beginSettling(dropped);
  keeper.setAside(first);
  keeper.setAside(dropped);
  t.deepEqual(
    [first, second, other, dropped].map((kept) => keeper.isAside(kept)),
    [true, true, false, false],
  );
});

test('an ack that has failed while a later one of its batch was waiting is repeated, and reported', async (t) => {
  const { keeper, requests, keep } = setUp(t, 'forbidden', 'forbidden');
  const [kept, errors] = [keep('k'), [] as unknown[]];
  kept.lease.handler.sends = undefined;
  await t.throwsAsync(kept.lease.settle('ack'));
  const runner = { keeper, report: (error: unknown) => errors.push(error) };
  const host = { runner, onSettling: () => undefined, onSettled: () => undefined } as unknown as RunHost<unknown>;
  await new Promise<void>((resolve) => {
    const run = new KeyRun(host, [kept], resolve);
    Object.assign(runner, { run: () => run.onHandled(kept, { kept } as never) });
    run.continue();
  });
  t.deepEqual(requests, [ACK, ACK]);
  like(t, errors, [{ code: 'forbidden' }]);
});
