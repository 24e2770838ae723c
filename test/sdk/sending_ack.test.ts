/** An ack whose messages find no room, against settlers that the test scripts. */
import test, { type ExecutionContext } from 'ava';
import { PhxQueueError } from '../../src/ts/sdk/base/errors.js';
import { Lease } from '../../src/ts/sdk/leases/lease.js';
import type { OnEnd } from '../../src/ts/sdk/leases/settler.js';
import { KeyRun, type RunHost } from '../../src/ts/sdk/working/key_run.js';
import { type Held, LeaseKeeper } from '../../src/ts/sdk/working/lease_keeper.js';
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
  const hold = (key?: string): Held => {
    const lease = new Lease(settlers as never, { key } as never, LEASE_MS, performance.now());
    lease.sends = [{ queue: 'next' }];
    return keeper.hold(lease);
  };
  const ack = (held: Held, isWanted = () => true, onFull: () => void = () => undefined) =>
    ackWithSends(held, keeper, undefined, isWanted, onFull);
  return { keeper, requests, hold, ack };
}

const ACK = ['ack', undefined];

test('an ack is repeated only while its messages have no room', async (t) => {
  const { requests, hold, ack } = setUp(t, 'queue_full', 'store_full', 'forbidden');
  await t.throwsAsync(ack(hold()), { code: 'forbidden' });
  t.deepEqual(requests, [ACK, ACK, ACK]);
});

test('an ack that waits for room ends with its lease', async (t) => {
  const { requests, hold, ack } = setUp(t, 'queue_full');
  const held = hold();
  await t.throwsAsync(
    ack(held, undefined, () => held.lease.notify('revoked')),
    { code: 'lease_lost' },
  );
  t.deepEqual(requests, [ACK]);
});

test('an ack that waits for room gives its message back when the worker stops', async (t) => {
  const { requests, hold, ack } = setUp(t, 'queue_full');
  await ack(hold(), () => false);
  t.deepEqual(requests, [ACK, ['release', undefined]]);
});

test('a worker postpones a message once a thousand others wait for room', async (t) => {
  const { keeper, requests, hold, ack } = setUp(t, 'queue_full', 'queue_full');
  const first = hold();
  keeper.setAside(first);
  for (let count = 1; count < 1_000; count += 1) keeper.setAside(hold());
  await ack(hold());
  t.deepEqual(requests.splice(0), [ACK, ['release', { delay_ms: 30_000 }]]);
  t.false(keeper.workflows.freeSlot(hold().lease), 'a step that waits for space keeps its slot');
  await ack(first);
  t.deepEqual(requests, [ACK, ACK], 'a message that waits already keeps its place');
});

test('the messages of a key wait together, and one that the worker has dropped takes no place', (t) => {
  const { keeper, hold } = setUp(t);
  const [first, second, other, dropped] = [hold('k'), hold('k'), hold('other'), hold()];
  keeper.beginSettling(dropped);
  keeper.setAside(first);
  keeper.setAside(dropped);
  t.deepEqual(
    [first, second, other, dropped].map((held) => keeper.isAside(held)),
    [true, true, false, false],
  );
});

test('an ack that has failed while a later one of its batch was waiting is repeated, and reported', async (t) => {
  const { keeper, requests, hold } = setUp(t, 'forbidden', 'forbidden');
  const [held, errors] = [hold('k'), [] as unknown[]];
  held.lease.sends = undefined;
  await t.throwsAsync(held.lease.settle('ack'));
  const runner = { keeper, report: (error: unknown) => errors.push(error) };
  const host = { runner, onSettling: () => undefined, onSettled: () => undefined } as unknown as RunHost<unknown>;
  await new Promise<void>((resolve) => {
    const run = new KeyRun(host, [held], resolve);
    Object.assign(runner, { run: () => run.onHandled(held, { held } as never) });
    run.continue();
  });
  t.deepEqual(requests, [ACK, ACK]);
  like(t, errors, [{ code: 'forbidden' }]);
});
