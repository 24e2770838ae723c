/**
 * A consumer group has two cursors in a queue: `prev` is the last item that it acknowledged, and `next` is the last
 * item delivered to it. `reconcile` decides where a Get starts, and `commit` stores the cursors of its reply.
 */
import test from 'ava';
import { WIRE_CURSOR_NONE } from '../../../../src/ts/protocol/limits.js';
import { QueueCursors } from '../../../../src/ts/store/numbered/queue/cursors.js';
import { cursorFromWire, cursorToWire } from '../../../../src/ts/store/shared/cursor.js';

const none = { prev: 0, next: 0 };

test('converts "no cursor" to and from the wire value 2^64-1', (t) => {
  t.is(cursorFromWire(WIRE_CURSOR_NONE), 0);
  t.is(cursorToWire(0), WIRE_CURSOR_NONE);
  t.is(cursorFromWire(240n), 240);
  t.is(cursorFromWire(2n ** 60n), Number.POSITIVE_INFINITY);
});

test('a new consumer group starts before the first item', (t) => {
  t.deepEqual(new QueueCursors().reconcile(1, none), none);
  t.deepEqual(new QueueCursors().reconcile(1, { prev: 5, next: 9 }), none);
});

test('a client that sends the stored next cursor continues and may acknowledge', (t) => {
  const cursors = new QueueCursors();
  cursors.commit(1, { prev: 0, next: 10 });
  t.deepEqual(cursors.reconcile(1, { prev: 10, next: 10 }), { prev: 10, next: 10 });
  t.deepEqual(cursors.reconcile(1, { prev: 0, next: 10 }), { prev: 0, next: 10 });
});

test('a client with a stale next cursor is rewound to the last acknowledgement', (t) => {
  const cursors = new QueueCursors();
  cursors.commit(1, { prev: 10, next: 20 });
  t.deepEqual(cursors.reconcile(1, none), { prev: 10, next: 10 });
  t.deepEqual(cursors.reconcile(1, { prev: 15, next: 15 }), { prev: 10, next: 10 });
  cursors.commit(1, { prev: 10, next: 12 });
  t.deepEqual(cursors.reconcile(1, { prev: 12, next: 12 }), { prev: 12, next: 12 });
});

test('rewinds a client that acknowledges more than it fetched', (t) => {
  const cursors = new QueueCursors();
  cursors.commit(1, { prev: 10, next: 20 });
  t.deepEqual(cursors.reconcile(1, { prev: 21, next: 20 }), { prev: 10, next: 10 });
});

test('acknowledgements never go backwards', (t) => {
  const cursors = new QueueCursors();
  cursors.commit(1, { prev: 10, next: 20 });
  t.deepEqual(cursors.reconcile(1, { prev: 5, next: 20 }), { prev: 10, next: 20 });
  cursors.commit(1, { prev: 5, next: 20 });
  t.is(cursors.of(1).prev, 10);
});

test('a random Get starts at the acknowledged cursor or at the requested next cursor', (t) => {
  const cursors = new QueueCursors();
  cursors.commit(1, { prev: 10, next: 20 });
  t.deepEqual(cursors.reconcileRandom(1, none), { prev: 10, next: 10 });
  t.deepEqual(cursors.reconcileRandom(1, { prev: 0, next: 15 }), { prev: 10, next: 15 });
  t.deepEqual(cursors.reconcileRandom(1, { prev: 0, next: Number.POSITIVE_INFINITY }), { prev: 10, next: 10 });
});

test('a replicated acknowledgement raises prev and resets next only when it is ahead', (t) => {
  const cursors = new QueueCursors();
  cursors.commit(1, { prev: 10, next: 20 });
  cursors.applyPrev(1, 10);
  t.deepEqual(cursors.of(1), { prev: 10, next: 20, replicated_prev: 10 });
  cursors.applyPrev(1, 30);
  t.deepEqual(cursors.of(1), { prev: 30, next: 30, replicated_prev: 30 });
  cursors.applyPrev(1, 5);
  t.deepEqual(cursors.of(1), { prev: 30, next: 30, replicated_prev: 30 });
});

test('commit returns whether prev is ahead of the replicated cursor', (t) => {
  const cursors = new QueueCursors();
  t.false(cursors.commit(1, { prev: 0, next: 10 }));
  t.true(cursors.commit(1, { prev: 10, next: 10 }));
  cursors.applyPrev(1, 10);
  t.false(cursors.commit(1, { prev: 10, next: 12 }));
});
