/** Groups with the setting `kinds`. `Jobs` restores a snapshot at each command, and `SteppedQueue` limits its steps. */
import test from 'ava';
import { PagedLinks } from '../../../../../../src/ts/store/queue/lanes/paged_links.js';
import { bodies, type Message, Replica, refusalOf, restoreFrom, snapshotOf } from '../fixture.js';
import { DAY_MS, Jobs, PENDING, replacing } from '../jobs.js';
import { SteppedQueue, upTo } from '../stepped.js';

/** One group for each text, whose letters are its kinds. */
const filters = (...texts: string[]) => texts.map((text, at) => ({ group_id: at + 1, kinds: [...text] }));
/** Messages of one key, whose kind is the first letter of their body. */
const ofKinds = (texts: string, fields: Partial<Message> = {}) =>
  texts.split(' ').map((body) => ({ body, kind: body.slice(0, 1), key: 'k', ...fields }));

test('each group gets its kinds, and the queue counts what no group wants', (t) => {
  const queue = new Jobs({}, filters('a', 'ab'));
  const { ids } = queue.send([...ofKinds('a1 b2 c3 a4'), 'no kind']);
  t.deepEqual([queue.counts(1)?.ready, queue.counts(2)?.ready, queue.partition.unmatched], [2, 3, 2]);
  t.deepEqual(queue.drain(1), ['a1', 'a4']);
  t.deepEqual(queue.drain(2), ['a1', 'b2', 'a4']);
  t.deepEqual(queue.outcomes(ids[1]), ['skipped', 'acknowledged']);
  queue.tick(2 * DAY_MS);
  t.deepEqual([queue.partition.messages.count, queue.partition.shared?.index_bytes], [0, 0]);
});

for (const later of ['a', '']) {
  test(`no message overtakes across a skipped one, if the filter is then "${later}"`, (t) => {
    const queue = new Jobs({}, filters('a', ''));
    queue.send(ofKinds('a1 b2'));
    queue.update({}, filters(later, ''));
    queue.send(ofKinds('a3'));
    const first = queue.receive();
    t.deepEqual(bodies(first), ['a1']);
    queue.nack(first, { delay_ms: 0 });
    t.deepEqual(queue.drain(), ['a1', 'a3']);
  });
}

test('a first filter keeps the backlog, the leases and their order', (t) => {
  const queue = new Jobs({}, filters('', ''));
  queue.send(ofKinds('b1 b2 a3'));
  const first = queue.receive();
  queue.update({}, filters('a', ''));
  queue.send(ofKinds('b4 a5'));
  t.deepEqual([queue.receive(), queue.ack(first)], [[], [true]]);
  t.deepEqual(queue.drain(), ['b2', 'a3', 'a5']);
});

test('a hot key costs a group no work for the messages that it has skipped', (t) => {
  const queue = new SteppedQueue({}, filters('a', ''));
  queue.send([...ofKinds('a1'), ...upTo(5_000).flatMap(() => ofKinds('b'))]);
  const { messages } = queue.partition;
  const link = messages.link.bind(messages);
  let reads = 0;
  messages.link = (position, index) => {
    reads += 1;
    return link(position, index);
  };
  queue.send(ofKinds('a2'));
  t.deepEqual(queue.drain(), ['a1', 'a2']);
  t.true(reads < 10, `${reads} links were read`);
});

test('a replay and a new group use the current filter, and other messages keep their outcomes', (t) => {
  const queue = new Jobs({}, filters('a'));
  const { ids } = queue.send(ofKinds('a1 b2 c3 b4'));
  queue.drain();
  queue.update({}, filters('b', 'c'));
  t.is(queue.replay(), 2);
  t.deepEqual([queue.drain(1), queue.drain(2)], [['b2', 'b4'], ['c3']]);
  t.deepEqual(queue.outcomes(ids[0]), ['acknowledged', 'skipped']);
  t.deepEqual(queue.outcomes(ids[1]), ['acknowledged', 'skipped']);
});

test('a replay of the skipped messages repeats nothing, and keeps the order, also without a filter', (t) => {
  const queue = new Jobs({}, filters('a', ''));
  queue.send(ofKinds('a1 b2 c3'));
  queue.update({}, [...filters('ab', ''), { group_id: 3, starts_at_latest: true }]);
  queue.send(ofKinds('b4'));
  for (const group_id of [1, 3]) queue.drain(group_id);
  queue.send(ofKinds('b5'));
  const replay = (group_id: number) => queue.apply('replay', { only_skipped: true }, { group_id });
  t.deepEqual([replay(1), queue.drain(), replay(1)], [1, ['b2', 'b5'], 0]);
  t.deepEqual([replay(3), queue.drain(3)], [3, ['a1', 'b2', 'c3', 'b5']]);
});

/** A queue whose replay of a1, a3 and a4 has examined no message yet. */
function beginReplay() {
  const queue = new SteppedQueue({}, filters('c'));
  const { ids } = queue.send(ofKinds('a1 b2 a3 a4'));
  queue.update({}, filters('a'));
  const count = queue.withSteps(0, () => queue.apply('replay', { since_ms: 0, estimated_count: 3 }));
  return { queue, ids, count };
}

test('an unfinished replay shows its messages as ready, survives a restart, and is not overtaken', (t) => {
  const { queue, ids, count } = beginReplay();
  t.deepEqual([count, queue.counts()?.ready], [3, 0]);
  t.deepEqual([queue.status(ids[2])?.state, queue.status(ids[1])?.outcome], ['ready', 'skipped']);
  queue.replica.twin = restoreFrom(snapshotOf(queue.replica.machine));
  queue.send(ofKinds('a5'));
  t.deepEqual(queue.drain(), ['a1', 'a3', 'a4', 'a5']);
});

test('an abort, a cancellation and a purge reach the messages of an unfinished replay', (t) => {
  const { queue, ids } = beginReplay();
  t.deepEqual([queue.abort(ids[0], 1), queue.apply('cancel', ids[2] ?? 0)], [1, 1]);
  t.deepEqual([queue.drain(), queue.outcomes(ids[0])], [['a4'], ['aborted']]);
  t.deepEqual(queue.group().accountedFor(), queue.group().ledger.entered);
  const purged = beginReplay().queue;
  purged.apply('purge', {});
  t.deepEqual(purged.drain(), []);
});

test('a long replay takes several commands, and the history keeps its messages meanwhile', (t) => {
  const queue = new SteppedQueue({}, filters('c'));
  queue.send(upTo(50_000).map((number) => ({ body: 'x', kind: number % 1_000 === 0 ? 'a' : 'b' })));
  queue.update({}, filters('a'));
  queue.replay();
  t.true(queue.laneGroup().is_examining);
  for (const _tick of upTo(10)) queue.trim();
  t.deepEqual([queue.partition.messages.count, queue.drain().length], [50, 50]);
});

test('a wider filter does not replay a message that was aborted for all groups', (t) => {
  const queue = new Jobs({}, filters('a', 'b'));
  queue.abort(queue.send(ofKinds('b1 b2')).ids[0]);
  queue.update({}, filters('ab', 'b'));
  queue.replay();
  t.deepEqual(queue.drain(), ['b2']);
});

test('a redrive ignores the filter, and a dead letter keeps its kind after the history has lost it', (t) => {
  const queue = new Jobs({}, filters('a'));
  queue.send(ofKinds('a1'));
  queue.nack(queue.receive(), { dead: true });
  queue.tick(2 * DAY_MS);
  queue.update({}, filters('b'));
  queue.redrive();
  queue.update({}, filters('b', 'a', 'c'));
  t.deepEqual([queue.drain(1), queue.drain(2), queue.drain(3)], [['a1'], ['a1'], []]);
});

test('a group counts and purges its own delayed messages, and filters them when they fall due', (t) => {
  const queue = new Jobs({}, filters('a', 'b', 'b'));
  const delayed = () => [1, 2, 3].map((group_id) => queue.counts(group_id)?.delayed);
  t.deepEqual(delayed(), [0, 0, 0]);
  const { ids } = queue.send(ofKinds('a1 b2 b3 b4', { delay_ms: 100 }));
  queue.abort(ids[1], 1);
  t.deepEqual(delayed(), [1, 3, 3]);
  t.is(queue.apply('purge', {}, { group_id: 3 }), 3);
  queue.apply('cancel', ids[3] ?? 0);
  queue.apply('reschedule', { id: ids[2], due_ms: queue.wall_ms + 200 });
  t.deepEqual([delayed(), queue.counts(1)?.discarded], [[1, 2, 0], 0]);
  queue.update({}, filters('ab', 'b', 'b'));
  t.deepEqual(delayed(), [2, 2, 0]);
  queue.tick(200);
  t.deepEqual([queue.drain(1), queue.drain(2), queue.drain(3)], [['a1', 'b3'], ['b2', 'b3'], []]);
  t.deepEqual(delayed(), [0, 0, 0]);
});

test('a purge spares the delayed messages that its group would skip', (t) => {
  const queue = new Jobs({}, filters('a'));
  queue.send(ofKinds('a1 b2', { delay_ms: 100 }));
  t.deepEqual([queue.apply('purge', {}), queue.apply('purge', {})], [1, 0]);
  queue.update({}, filters('ab'));
  queue.tick(100);
  t.deepEqual(queue.drain(), ['b2']);
});

test('a replay with a narrower filter keeps the order of the unsettled messages', (t) => {
  const queue = new Jobs({}, filters('ab'));
  queue.send(ofKinds('a1 b2'));
  queue.nack(queue.receive({ per_key: 2 }).slice(0, 1));
  queue.update({}, filters('a'));
  queue.replay();
  t.deepEqual(queue.drain(), ['a1', 'b2']);
});

test('old messages that the first group of a queue skips stay for the second one', (t) => {
  const queue = new Jobs({}, []);
  queue.send(ofKinds('a1 b2'));
  queue.tick(2 * DAY_MS);
  queue.update({}, filters('a'));
  queue.tick(DAY_MS / 2);
  queue.update({}, filters('a', 'b'));
  t.deepEqual([queue.drain(1), queue.drain(2)], [['a1'], ['b2']]);
});

test('a message that each group has aborted or will skip is no longer pending', (t) => {
  const queue = new Jobs({}, filters('a', 'b'));
  const messages = ofKinds('a1', { delay_ms: 100, ...PENDING });
  queue.abort(queue.send(messages).ids[0], 1);
  t.deepEqual(queue.send(messages).duplicates, [false]);
});

test('max_bytes counts each message that any group needs once', (t) => {
  const queue = new Jobs({ max_bytes: 6 }, filters('a', 'b', 'b'));
  queue.send([...ofKinds('b1 b2'), ...ofKinds('a3', replacing())]);
  t.is(
    refusalOf(() => queue.send(ofKinds('a4'))),
    'queue_full',
  );
  queue.send(ofKinds('a5', replacing()));
  t.deepEqual(queue.drain(), ['a5']);
});

test('level 6 stores no kinds, and its messages pass every filter', (t) => {
  const atLevel6 = (kind: string) => {
    const queue = new Jobs({}, [], Object.assign(new Replica(), { level: 6 }));
    queue.send([{ body: 'old', kind }]);
    return queue;
  };
  const queue = atLevel6('b');
  t.deepEqual(queue.snapshot().length, atLevel6('').snapshot().length);
  queue.replica.level = 7;
  queue.send(['no kind', ...ofKinds('a1 b2')]);
  queue.update({}, filters('a'));
  t.deepEqual(queue.drain(), ['old', 'a1']);
});

test('the links of a filter span the jump of the positions at a restore', (t) => {
  const links = new PagedLinks();
  links.setLink(5, 0, 4);
  links.setLink(5, 1, 2 ** 40);
  t.deepEqual([links.link(5, 0), links.link(5, 1), links.link(6, 0)], [4, 2 ** 40, 0]);
});
