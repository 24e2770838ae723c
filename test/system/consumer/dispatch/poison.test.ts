/**
 * An item that kills the consumer's process becomes a dead letter, and no other item does. To find this poison item,
 * the consumer isolates the suspects (items that were in flight in several crashes): it runs them one at a time.
 */
import test from 'ava';
import { HandlerGate } from '../../../../src/ts/consumer/dispatch/handler_gate.js';
import { Isolation } from '../../../../src/ts/consumer/dispatch/isolation.js';
import { QueueSession } from '../../../../src/ts/consumer/fetch/session.js';
import type { Crash } from '../../../../src/ts/protocol/messages.js';
import { gate } from '../../../support/consumers.js';
import { queueItem } from '../../../support/items.js';
import { realStores } from '../real_stores.js';

const NEVER = new AbortController().signal;

test.serial('does not count an attempt when a graceful stop abandons a handler', async (t) => {
  const { letters, enqueue, startConsumer } = await realStores(t);
  await enqueue('slow');
  const attempts: number[] = [];
  for (let deploy = 0; deploy < 6; deploy += 1) {
    const started = gate();
    const { consumer } = startConsumer({
      grace_ms: 0,
      handlers: {
        1: (_item, { attempt }) => {
          attempts.push(attempt);
          started.open();
          return new Promise(() => undefined);
        },
      },
    });
    await started.opened;
    await consumer.stop();
  }
  t.deepEqual(attempts, [1, 1, 1, 1, 1, 1]);
  t.deepEqual(await letters.list(1), []);
});

/** Returns a history of `shared` crashes with items up to 9 in flight, then `isolated` crashes of item 5 alone. */
function crashes(shared: number, isolated = 0) {
  return [
    ...Array.from({ length: shared }, () => ({ cursor_id: 9n, isolated: false })),
    ...Array.from({ length: isolated }, () => ({ cursor_id: 5n, isolated: true })),
  ];
}

test('isolates nothing after one crash, and needs two isolated crashes to call an item poison', (t) => {
  const isolation = new Isolation(async () => true, new HandlerGate());
  isolation.begin(crashes(1));
  t.false(isolation.isSuspect(5n));
  isolation.begin(crashes(8, 1));
  t.deepEqual([isolation.isSuspect(9n), isolation.isSuspect(10n), isolation.isPoison(5n)], [true, false, false]);
  isolation.begin(crashes(2, 2));
  t.deepEqual([isolation.isPoison(5n), isolation.isPoison(4n)], [true, false]);
});

test("a worker continues from its predecessor's history when a new master knows no crashes", (t) => {
  let saved: readonly Crash[] = [{ cursor_id: 4n, isolated: false }, ...crashes(2, 1)];
  const session = new QueueSession(1n);
  session.backup = {
    take: () => saved,
    save: (history) => {
      saved = history;
    },
  };
  const items = [5n, 9n].map((cursor_id) => queueItem('a', 1n, { cursor_id }));
  const response = { items, prev_cursor_id: 4n, next_cursor_id: 9n, redirect_addr: undefined };
  session.endGet(
    {
      ret: 0,
      response: {
        session: {
          standby: false,
          lag_ms: 0n,
          next_digest: 0n,
          diverged: false,
          progress: undefined,
          log_position: 0n,
          crashes: [],
        },
        ...response,
      },
    },
    false,
  );
  t.is(session.isolation.crashesOf(5n), 3);
  t.deepEqual(saved, [...crashes(2, 1), ...crashes(1)]);
});

test('starts a suspect only after the handlers of other queues have ended and the store has been notified', async (t) => {
  const shared = new HandlerGate();
  const announced: bigint[] = [];
  const suspects = new Isolation(async (cursor_id) => announced.push(cursor_id) > 0, shared);
  const other = new Isolation(async () => true, shared);
  suspects.begin(crashes(2));
  t.true(other.tryEnter(1n));
  const turn = suspects.enter(5n, NEVER);
  await new Promise((resolve) => setImmediate(resolve));
  t.deepEqual(announced, []);
  other.leaveShared();
  t.is(await turn, 'isolated');
  t.false(other.tryEnter(2n));
  await suspects.leaveIsolated();
  t.deepEqual(announced, [5n, 0n]);
  t.true(other.tryEnter(2n));
});

test('ends isolation after its time limit, and in all queues once the poison item is found', (t) => {
  const shared = new HandlerGate();
  let now_ms = 0;
  const [short, long] = [2, 3].map((count) => {
    const isolation = new Isolation(
      async () => true,
      shared,
      () => now_ms,
    );
    isolation.begin(crashes(count));
    return isolation;
  });
  now_ms = 10_000;
  t.deepEqual([short?.isSuspect(5n), long?.isSuspect(5n)], [false, true]);
  short?.foundPoison();
  t.false(long?.isSuspect(5n));
});

test('ends isolation with the last suspect, however much of its time is left', async (t) => {
  const isolation = new Isolation(
    async () => true,
    new HandlerGate(),
    () => 0,
  );
  isolation.begin([...crashes(8), { cursor_id: 20n, isolated: false }]);
  t.is(await isolation.enter(9n, NEVER), 'isolated');
  t.false(isolation.tryEnter(10n));
  await isolation.leaveIsolated();
  t.false(isolation.isUnresolvedSuspect(10n), 'fetching resumes');
  t.true([10n, 20n, 21n].every((cursor_id) => isolation.tryEnter(cursor_id)));
});
