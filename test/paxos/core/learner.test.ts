/**
 * Tests how a replica learns which values are chosen, fetches missing ones from its peers, and applies them. A `Probe`
 * runs the Paxos core of member 1, and the test plays its peers, disk and clock.
 */
import test from 'ava';
import { ballotFrom } from '../../../src/ts/paxos/core/ballot.js';
import { acceptAt, ballotOf, entryAt, heartbeatAt, Probe } from './probe.js';

const old = ballotOf(1, 2);
const next = ballotOf(2, 3);

test('a follower writes and answers before it applies, until a tick, a heartbeat or a full batch', (t) => {
  const probe = new Probe({ apply_batch_max: 4 });
  const accept = (instance: number, text = ''): number => {
    probe.receive(2, acceptAt(old, instance, text, instance - 1));
    probe.sync();
    t.deepEqual(probe.take('accepted').at(-1)?.instances, [instance]);
    return probe.applied.length;
  };
  t.deepEqual([accept(1), accept(2), accept(3)], [0, 0, 0]);
  t.true(probe.group.quiet_until_ms < probe.now_ms, 'it asks for a tick');
  probe.pass(20);
  t.deepEqual([probe.applied.length, accept(4)], [2, 2]);
  probe.receive(2, heartbeatAt(old, 4));
  t.deepEqual([probe.applied.length, accept(5), accept(6), accept(7), accept(8)], [4, 4, 4, 4, 7]);
  t.is(accept(9, 'x'.repeat(16 * 1024)), 8);
});

test('a stale leader cannot overwrite a fetched value', (t) => {
  const probe = new Probe();
  probe.pass(20);
  // Leader 3 announces that instance 1 is chosen. The value is fetched, but is not durable yet.
  probe.receive(3, heartbeatAt(next, 1));
  probe.sync();
  probe.pass(60);
  t.deepEqual(
    probe.take('fetch').map(({ from, through }) => [from, through]),
    [[1, 1]],
  );
  probe.receive(3, { type: 'learn', entries: [entryAt(1, next, 'chosen')] });
  t.is(probe.group.chosen_through, 1);
  t.is(probe.group.applied_through, 0);
  // A delayed accept from the previous leader arrives.
  probe.receive(2, acceptAt(old, 1, 'outdated'));
  probe.sync();
  t.deepEqual(probe.applied, [{ instance: 1, texts: ['chosen'] }]);
});

test('a commit index covers only values accepted at its ballot or above', (t) => {
  const probe = new Probe();
  probe.receive(2, acceptAt(old, 1, 'never chosen'));
  probe.sync();
  probe.receive(3, acceptAt(next, 2, 'second', 2));
  probe.sync();
  t.is(probe.group.chosen_through, 0, 'the value of the lower ballot may not be the chosen one');
  probe.pass(60);
  t.is(probe.take('fetch').length, 1);
  probe.receive(3, { type: 'learn', entries: [entryAt(1, next, 'first')] });
  probe.sync();
  t.deepEqual(
    probe.applied.map(({ texts }) => texts),
    [['first'], ['second']],
  );
});

test('applies a value that arrives after the commit index that covers it, without a fetch', (t) => {
  const probe = new Probe();
  probe.receive(3, heartbeatAt(next, 1));
  probe.receive(3, acceptAt(next, 1, 'late'));
  probe.sync();
  t.deepEqual(probe.applied, [{ instance: 1, texts: ['late'] }]);
  probe.pass(100);
  t.deepEqual(probe.take('fetch'), []);
});

test('fetches the next batch while the previous one is being written', (t) => {
  const probe = new Probe();
  probe.receive(3, heartbeatAt(next, 6));
  probe.sync();
  probe.pass(60);
  t.is(probe.take('fetch').length, 1);
  probe.receive(3, { type: 'learn', entries: [entryAt(1, next, 'a'), entryAt(2, next, 'b')] });
  t.deepEqual(
    probe.take('fetch').map(({ from }) => from),
    [3],
  );
});

test('pauses fetching while too many fetched bytes are not durable', (t) => {
  const probe = new Probe({ fetch_ahead_bytes_max: 1 });
  probe.receive(3, heartbeatAt(next, 6));
  probe.sync();
  probe.pass(60);
  t.is(probe.take('fetch').length, 1);
  probe.receive(3, { type: 'learn', entries: [entryAt(1, next, 'a'), entryAt(2, next, 'b')] });
  probe.pass(2_000);
  t.deepEqual(probe.take('fetch'), [], 'more values would pile up in memory');
  probe.sync();
  t.deepEqual(
    probe.take('fetch').map(({ from }) => from),
    [3],
  );
});

test('retries a fetch after a timeout, and after a delay if the reply is empty', (t) => {
  const probe = new Probe({ fetch_timeout_ms: 500, fetch_delay_ms: 40 });
  probe.receive(3, heartbeatAt(next, 6));
  probe.sync();
  probe.pass(60);
  t.is(probe.take('fetch').length, 1);
  probe.pass(400);
  t.is(probe.take('fetch').length, 0);
  probe.pass(200);
  t.is(probe.take('fetch').length, 1);
  probe.receive(2, { type: 'learn', entries: [] });
  t.is(probe.take('fetch').length, 0, 'an immediate retry would be a busy loop');
  probe.pass(100);
  t.is(probe.take('fetch').length, 1);
});

test('two chosen values for one instance stop the replica', (t) => {
  const probe = new Probe();
  probe.receive(3, heartbeatAt(next, 3));
  probe.receive(3, { type: 'learn', entries: [entryAt(2, next, 'a')] });
  const error = t.throws(() => probe.receive(2, { type: 'learn', entries: [entryAt(2, old, 'b')] }));
  t.regex(error.message, /only one value may be chosen/);
});

test('applies values in instance order, whatever order they arrive in', (t) => {
  const probe = new Probe();
  probe.receive(3, acceptAt(next, 3, 'c', 0));
  probe.receive(3, acceptAt(next, 2, 'b', 0));
  probe.sync();
  probe.receive(3, heartbeatAt(next, 3));
  t.deepEqual(probe.applied, []);
  probe.receive(3, acceptAt(next, 1, 'a', 0));
  probe.sync();
  t.deepEqual(
    probe.applied.map(({ texts }) => texts[0]),
    ['a', 'b', 'c'],
  );
});

test('serves only applied values to peers', (t) => {
  const probe = new Probe();
  probe.receive(3, acceptAt(next, 1, 'a', 0));
  probe.receive(2, { type: 'fetch', from: 1, through: 1 });
  t.deepEqual(probe.take('learn'), [{ type: 'learn', entries: [] }]);
  probe.receive(3, heartbeatAt(next, 1));
  probe.sync();
  const served = probe.group.step(probe.now_ms, {
    type: 'message',
    from: 2,
    message: { type: 'fetch', from: 1, through: 9 },
  });
  t.deepEqual(served, [{ type: 'serve_fetch', to: 2, from: 1, through: 1 }]);
});

test('limits the bytes accepted above a gap, but always accepts the next instance', (t) => {
  const probe = new Probe({ accepted_ahead_bytes_max: 100 });
  for (const instance of [2, 3, 1]) probe.receive(3, acceptAt(next, instance, 'x'.repeat(60)));
  probe.sync();
  t.deepEqual(
    probe.take('accepted').flatMap(({ instances }) => instances),
    [2, 1],
  );
  t.is(probe.group.ballot, ballotFrom(next));
});

test('asks the peers in turn when a fetch gets no reply', (t) => {
  const probe = new Probe();
  probe.receive(3, heartbeatAt(next, 2));
  probe.sync();
  const asked: number[] = [];
  while (asked.length < 3) {
    probe.receive(3, heartbeatAt(next, 2));
    probe.pass(100);
    asked.push(...probe.askedToFetch());
  }
  t.deepEqual(asked, [3, 2, 3]);
  probe.receive(3, { type: 'learn', entries: [] });
  probe.pass(100);
  t.deepEqual(probe.askedToFetch(), [2], 'an empty reply also moves on to the next peer');
  probe.receive(2, { type: 'learn', entries: [entryAt(1, next, 'a')] });
  probe.sync();
  t.deepEqual(probe.askedToFetch(), [3], 'after progress the leader is asked again');
});
