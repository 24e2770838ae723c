import test from 'ava';
import { type Outcome, type Received, type Tracked, Tracker } from './tracker.js';

const stored = ({ number, key, body }: Tracked): Received => ({ id: `id-${number}`, key, body });

/** A tracker with the messages 0 and 2 of one key, and a refused message of another key between them. */
function twoSends() {
  const tracker = new Tracker(2);
  const first = tracker.next();
  tracker.settle(tracker.next(), 'refused');
  return { tracker, first, second: tracker.next() };
}

const CONTRADICTIONS: [title: string, outcome: Outcome, delivered: 'first' | 'second', message: RegExp][] = [
  ['a gap in a key', { id: 'id-0' }, 'second', /message 0 is lost or reordered/],
  ['a delivery under another id', { id: 'other' }, 'first', /message 0 is stored twice/],
  ['a refused message that is stored', 'refused', 'first', /message 0 is stored, although/],
];

for (const [title, outcome, delivered, message] of CONTRADICTIONS) {
  test(`finds ${title} if the outcome comes first`, (t) => {
    const { tracker, ...sends } = twoSends();
    tracker.settle(sends.first, outcome);
    t.throws(() => tracker.deliver(stored(sends[delivered])), { message });
  });

  test(`finds ${title} if the delivery comes first`, (t) => {
    const { tracker, ...sends } = twoSends();
    tracker.deliver(stored(sends[delivered]));
    t.throws(() => tracker.settle(sends.first, outcome), { message });
  });
}

test('finds the loss of the last message of a key', (t) => {
  const { tracker, first, second } = twoSends();
  for (const send of [first, second]) tracker.settle(send, stored(send));
  tracker.deliver(stored(first));
  t.throws(() => tracker.checkDrained(), { message: /message 2 is lost/ });
});

test('finds a second copy, also of a message that it has forgotten', (t) => {
  const { tracker, first, second } = twoSends();
  const copy = { ...stored(first), id: 'copy' };
  tracker.settle(first, 'unknown');
  tracker.deliver(stored(first));
  t.throws(() => tracker.deliver(copy), { message: /stored twice/ });
  tracker.deliver(stored(second));
  t.throws(() => tracker.deliver(copy), { message: /repeated or reordered/ });
});

test('allows a further delivery only until the ack is confirmed', (t) => {
  const { tracker, first } = twoSends();
  tracker.deliver(stored(first));
  tracker.deliver(stored(first));
  tracker.acknowledge(stored(first));
  t.throws(() => tracker.deliver(stored(first)), { message: /after its confirmed ack/ });
  t.deepEqual([tracker.counts.delivered, tracker.counts.redelivered], [1, 1]);
});

test('a message with an unknown outcome may be missing, but not late', (t) => {
  const { tracker, first, second } = twoSends();
  for (const send of [first, second]) tracker.settle(send, 'unknown');
  tracker.deliver(stored(second));
  tracker.checkDrained();
  t.throws(() => tracker.deliver(stored(first)), { message: /repeated or reordered/ });
});

test('finds a changed body or key', (t) => {
  const { tracker, first } = twoSends();
  t.throws(() => tracker.deliver({ ...stored(first), body: first.body.slice(0, -1) }), { message: /damaged/ });
  t.throws(() => tracker.deliver({ ...stored(first), key: 'key-1' }), { message: /damaged/ });
  t.throws(() => tracker.deliver({ ...stored(first), body: 'other' }), { message: /never sent/ });
});

test('keeps one message for each key, however many have passed', (t) => {
  const tracker = new Tracker(10);
  for (let at = 0; at < 3_010; at += 1) {
    const send = tracker.next();
    const failure = at < 3_000 ? (['refused', 'unknown'] as const)[at % 3] : undefined;
    tracker.settle(send, failure ?? stored(send));
    if (failure === undefined) tracker.deliver(stored(send));
  }
  t.deepEqual([tracker.size, tracker.outstanding], [10, 0]);
  t.deepEqual(tracker.counts, { confirmed: 1_010, refused: 1_000, unknown: 1_000, delivered: 1_010, redelivered: 0 });
});
