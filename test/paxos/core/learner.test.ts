/**
 * Tests how a replica learns which values are chosen, fetches missing ones from its peers, and applies them. A `Probe`
 * runs the Paxos core of member 1, and the test plays its peers, disk and clock.
 */
import test from 'ava';
import { ballotFrom } from '../../../src/ts/paxos/core/ballot.js';
import { like } from '../../support/like.js';
import { acceptAt, ballotOf, EMPTY, entryAt, heartbeatAt, Probe } from './probe.js';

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

test('applied values do not count against the limit of bytes above a gap', (t) => {
  const probe = new Probe({ accepted_ahead_bytes_max: 100 });
  probe.receive(3, acceptAt(next, 1, 'x'.repeat(60), 1));
  probe.sync();
  probe.receive(3, acceptAt(next, 3, 'x'.repeat(60), 1));
  probe.sync();
  like(t, probe.take('accepted'), [{ instances: [1] }, { instances: [3] }]);
});

test('a leader applies a value as soon as it is durable, also one that it has not proposed first', (t) => {
  const probe = new Probe({ apply_batch_max: 4 });
  const ballot = ballotFrom(probe.prepare());
  probe.receive(2, { type: 'promise', ballot, chosen_through: 0, entries: [entryAt(1, old, 'a')] });
  probe.receive(2, { type: 'accepted', ballot, instances: [1] });
  probe.sync();
  t.is(probe.group.applied_through, 1);
});

test('a deposed leader applies at once while its proposals wait for their outcome', (t) => {
  const probe = new Probe({ apply_batch_max: 4 });
  probe.lead();
  probe.propose(1, 'mine');
  probe.receive(3, acceptAt(next, 1, 'theirs', 1));
  probe.sync();
  t.deepEqual(probe.refused, ['1 NOT_MASTER']);
});

test("takes a new leader's commit index unless it is below the local one", (t) => {
  const announcedAfter = (through: number): number => {
    const probe = new Probe({}, { ...EMPTY, chosen_through: 2 });
    probe.receive(2, acceptAt(old, 9, 'a', 5));
    probe.receive(3, acceptAt(next, 9, 'a', through));
    return probe.group.announced_through;
  };
  t.deepEqual([1, 2, 7].map(announcedAfter), [5, 2, 7]);
});

/** A follower to which member 3 has announced values that it lacks. Its grant outlasts each test. */
function lagging(chosen_through: number): Probe {
  const probe = new Probe({ fetch_delay_ms: 40, fetch_timeout_ms: 200, election_timeout_ms: 5_000 });
  probe.receive(3, heartbeatAt(next, chosen_through));
  probe.sync();
  return probe;
}

/** Like `lagging`, after a fetch from member 3 has timed out and member 2 has been asked. */
function askingMember2(chosen_through: number): Probe {
  const probe = lagging(chosen_through);
  probe.pass(260);
  probe.askedToFetch();
  return probe;
}

test('fetches nothing while the missing values keep arriving', (t) => {
  const probe = lagging(10);
  for (let instance = 1; instance <= 10; instance += 1) {
    probe.pass(20);
    probe.receive(3, acceptAt(next, instance, 'a'));
    probe.sync();
  }
  t.deepEqual(probe.askedToFetch(), []);
});

test('a fetch whose gap has closed neither delays nor redirects the fetch of the next gap', (t) => {
  const probe = askingMember2(1);
  probe.receive(3, acceptAt(next, 1, 'a'));
  probe.sync();
  probe.pass(20);
  probe.receive(3, heartbeatAt(next, 2));
  probe.pass(60);
  t.deepEqual(probe.askedToFetch(), [3]);
});

test('a second copy of the reply to a fetch is not written', (t) => {
  const probe = lagging(2);
  const entries = [entryAt(1, next, 'a'), entryAt(2, next, 'b')];
  for (const _copy of [1, 2]) {
    probe.receive(3, { type: 'learn', entries });
    probe.sync();
  }
  t.is(probe.written.filter(({ type }) => type === 'entry').length, 2);
});

test('values that no fetch has asked for start no fetch', (t) => {
  const probe = lagging(5);
  probe.receive(3, { type: 'learn', entries: [entryAt(1, next, 'a')] });
  t.deepEqual(probe.askedToFetch(), []);
});

test('a late empty reply of another peer does not end the current fetch', (t) => {
  const probe = askingMember2(5);
  probe.receive(3, { type: 'learn', entries: [] });
  probe.pass(100);
  t.deepEqual(probe.askedToFetch(), []);
});

test('a late reply of another peer continues the fetch if it brings values', (t) => {
  const probe = askingMember2(5);
  probe.receive(3, { type: 'learn', entries: [entryAt(1, next, 'a')] });
  t.deepEqual(probe.take('fetch'), [{ type: 'fetch', from: 2, through: 5 }]);
});

test('asks the leader again after a delay if it cannot serve its values yet', (t) => {
  const probe = lagging(5);
  probe.pass(60);
  t.deepEqual(probe.askedToFetch(), [3]);
  probe.receive(3, { type: 'learn', entries: [] });
  probe.pass(20);
  t.deepEqual(probe.askedToFetch(), []);
  probe.pass(20);
  t.deepEqual(probe.askedToFetch(), [3]);
});
