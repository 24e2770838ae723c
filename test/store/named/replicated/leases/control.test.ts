/** Aborts, unique ids, a message's own retries, concurrency and times. The fixture restores a snapshot at each command. */

import test from 'ava';
import { ResultNote, SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { dedupIdsOf } from '../../../../../src/ts/store/features/dedup/state/dedup_ids.js';
import { waitingSendsOf } from '../../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { AfterGapMachine } from '../../../../../src/ts/store/host/backup/after_gap.js';
import { StoreRenewal } from '../../../../../src/ts/store/host/backup/renewal.js';
import { TwoCutMachine } from '../../../../../src/ts/store/host/backup/two_cuts.js';
import { rowBytesOf } from '../../../../../src/ts/store/host/memory/usage.js';
import { timeToNextTimer } from '../../../../../src/ts/store/host/partitions/tick.js';
import { mix } from '../../../../../src/ts/store/queue/digests.js';
import { purgeGroup, purgeOneDelayed } from '../../../../../src/ts/store/queue/purge.js';
import { like } from '../../../../support/like.js';
import { IS_SOAK } from '../../../../support/tiers.js';
import {
  bodies,
  COMMAND_OFFSET,
  keyed,
  LEASE_MS,
  type Leased,
  level8Replica,
  type Message,
  START_MS,
} from './fixture.js';
import { DAY_MS, Jobs, PENDING, replacing, TWO_GROUPS } from './jobs.js';

test('a queue that uses no control has no state for it', (t) => {
  const queue = new Jobs({}, undefined, level8Replica());
  const id = queue.add('a', { dedup_id: 'd' });
  queue.drain();
  t.is(queue.abort(id), 0);
  t.is(queue.partition.sparse, null);
});

test('an abort ends a ready, a delayed and a retrying message at once, and no replay or new group runs them', (t) => {
  const queue = new Jobs();
  const ids = [queue.add('retrying')];
  queue.nack(queue.receive());
  ids.push(queue.add('ready'), queue.add('delayed', { delay_ms: 5_000 }));
  queue.add('kept');
  for (const id of ids) t.deepEqual([queue.abort(id, 0, 'why'), queue.abort(id)], [1, 0]);
  queue.carry();
  for (const id of ids) like(t, queue.status(id), { state: 'settled', outcome: 'aborted' });
  const { reason, ref } = queue.status(ids[0]) ?? {};
  t.deepEqual([reason && queue.replica.read(reason), ref?.attempts], ['why', 1]);
  t.is(reason?.instance, queue.replica.log.length);
  queue.tick(10_000);
  t.deepEqual(queue.drain(), ['kept']);
  t.is(queue.replay(), 1);
  queue.update({}, TWO_GROUPS);
  t.is(queue.replay(2), 0);
  t.deepEqual([queue.drain(1), queue.drain(2)], [['kept'], ['kept']]);
  t.deepEqual(queue.outcomes(ids[2]), ['aborted', 'skipped']);
  like(t, queue.counts(), { ready: 0, delayed: 0, discarded: 3 });
});

const ENDINGS: Record<string, (queue: Jobs, leased: Leased[]) => unknown> = {
  'a nack': (queue, leased) => queue.nack(leased, { delay_ms: 0 }),
  'a nack without further attempts': (queue, leased) => queue.nack(leased, { dead: true }),
  'a release': (queue, leased) => queue.release(leased),
  'a postponement': (queue, leased) => queue.settle(leased, { action: SettleAction.RELEASE, duration_ms: 5 }),
  'the expiry of its lease': (queue) => queue.tick(LEASE_MS),
  'a purge': (queue) => queue.apply('purge', {}),
  'the end of retention': (queue) => [
    queue.update({ retention_ms: 5 }),
    queue.tick(5),
    queue.update({ retention_ms: 0 }),
  ],
};

for (const [name, end] of Object.entries(ENDINGS)) {
  test(`a running message keeps its lease and its key after an abort, and ends as aborted by ${name}`, (t) => {
    const queue = new Jobs({ max_attempts: name.includes('expiry') ? 1 : 5 });
    const [id] = queue.send(keyed('a1', 'a2')).ids;
    const leased = queue.receive();
    t.is(queue.abort(id), 1);
    like(t, queue.status(id), { state: 'in_flight', abort_requested: true });
    t.deepEqual([queue.extend(leased), queue.receive()], [[true], []]);
    const answer = end(queue, leased);
    if (/nack|release|postponement/.test(name)) t.deepEqual([answer, end(queue, leased)], [[true], [true]]);
    like(t, queue.status(id), { outcome: 'aborted', abort_requested: false, ref: { attempts: 1 } });
    queue.replay();
    queue.tick(10);
    t.deepEqual([queue.drain(), queue.deadLetters()], [['a2'], []]);
  });
}

for (const when of ['in time', 'after its lease has expired', 'after an abort that followed the expiry']) {
  test(`an aborted message is acknowledged ${when}, with its result and its sends`, (t) => {
    const queue = new Jobs();
    const id = queue.add('a');
    const [{ lease = 0 } = {}] = queue.receive();
    if (when.includes('followed')) queue.tick(LEASE_MS);
    queue.abort(id);
    if (when.includes('has expired')) queue.tick(LEASE_MS);
    const result = { notes: [ResultNote.STORED], results: [Buffer.from('paid')] };
    const settlement = { action: SettleAction.ACK, ids: [id], leases: [lease], ...result };
    const sends = [{ queue_uid: 2, queue: 'next', record: Buffer.from('receipt') }];
    for (const _ of [1, 2])
      like(t, queue.apply('ack_with_sends', { settlement, send_counts: [1], sends }), { applied: [true] });
    const status = queue.status(id);
    t.deepEqual([status?.outcome, status?.result && queue.replica.read(status.result)], ['acknowledged', 'paid']);
    t.is(waitingSendsOf(queue.partition).count, 1);
    like(t, queue.counts(), { acknowledged: 1, discarded: 0 });
    queue.update({}, TWO_GROUPS);
    t.deepEqual([queue.replay(), queue.drain(1), queue.drain(2)], [1, ['a'], ['a']]);
  });
}

test('an aborted message that is taken back because an earlier one of its key failed does not run again', (t) => {
  for (const end of Object.values(ENDINGS).slice(0, 5)) {
    const queue = new Jobs();
    const { ids } = queue.send(keyed('a1', 'a2', 'a3'));
    const leased = queue.receive({ per_key: 3 });
    queue.abort(ids[1]);
    end(queue, leased.slice(0, 1));
    queue.tick(10);
    t.deepEqual(
      queue.drain().filter((body) => body !== 'a1'),
      ['a3'],
    );
  }
});

test('an abort in one group spares the others, and keeps the order of its key', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  const { ids } = queue.send([...keyed('a1', 'a2'), { body: 'late', delay_ms: 5 }]);
  for (const id of ids.slice(1)) queue.abort(id, 1);
  t.deepEqual(queue.outcomes(ids[2]), ['aborted', undefined]);
  queue.send(keyed('a3'));
  queue.tick(5);
  const leased = queue.receive();
  t.deepEqual(bodies(leased), ['a1']);
  queue.ack(leased);
  t.deepEqual([queue.drain(1), queue.drain(2)], [['a3'], ['a1', 'late', 'a2', 'a3']]);
});

test('below level 7, an abort leaves a dead letter alone, ends a redriven one, and is forgotten with a cancelled message', (t) => {
  const queue = new Jobs();
  queue.replica.level = 6;
  const id = queue.add('a');
  queue.nack(queue.receive(), { dead: true });
  t.deepEqual([queue.abort(id), queue.outcomes(id)], [0, ['dead_lettered']]);
  queue.redrive();
  t.deepEqual([queue.abort(id), queue.outcomes(id), queue.replay(), queue.drain()], [1, ['aborted'], 0, []]);
  queue.apply('cancel', id);
  t.deepEqual([queue.outcomes(id), rowBytesOf(queue.partition)], [[], 0]);
});

test("another group's redrive does not bring an aborted message back once its original has left the history", (t) => {
  const queue = new Jobs({ history_ms: 0 }, TWO_GROUPS);
  const id = queue.add('a');
  queue.nack(queue.receive(), { dead: true });
  // From level 7, the abort would end the dead letter too.
  queue.replica.level = 6;
  queue.abort(id);
  queue.redrive();
  queue.tick();
  queue.update({}, [...TWO_GROUPS, { group_id: 3 }]);
  t.deepEqual([queue.replay(2), queue.drain(1), queue.drain(2), queue.drain(3)], [0, ['a'], [], []]);
});

test('an abort for all groups also applies to later ones if each group has aborted the message before', (t) => {
  for (const delay_ms of [0, 5]) {
    const queue = new Jobs({}, TWO_GROUPS);
    const id = queue.add('a', { delay_ms, ...PENDING });
    queue.receive();
    queue.abort(id, 1);
    queue.update({}, [{ group_id: 1 }]);
    queue.abort(id);
    if (delay_ms > 0) like(t, queue.counts(), { delayed: 0 });
    queue.update({}, [{ group_id: 1 }, { group_id: 3 }]);
    queue.tick(5);
    t.deepEqual(queue.drain(3), []);
  }
});

test('a message that is replaced just after the deletion of its last group leaves its key in order', (t) => {
  const queue = new Jobs();
  queue.replica.twin = null;
  for (let left = 10; left > 0; left -= 1) queue.send(new Array<string>(1_000).fill('filler'));
  queue.send([...keyed('a1'), { body: 'old', ...replacing({ key: 'a' }) }]);
  queue.update({}, []);
  queue.add('new', replacing({ key: 'a' }));
  queue.update({}, [{ group_id: 2 }]);
  const leased = Array.from({ length: 11 }, () => bodies(queue.receive({ group_id: 2 })));
  t.deepEqual(
    leased.flat().filter((body) => body !== 'filler'),
    ['a1'],
  );
});

test('an abort reaches a running message that a replay has not yet taken back', (t) => {
  const queue = new Jobs();
  queue.replica.twin = null;
  const { ids } = queue.send(Array.from({ length: 1_500 }, (_, at) => `m${at}`));
  for (const _ of [1, 2]) queue.receive();
  queue.replay();
  queue.abort(ids.at(-1));
  for (const _ of [1, 2]) queue.tick();
  t.is(queue.drain().length, 1_499);
});

test('in a queue without groups, the first group gets neither an aborted nor a replaced message', (t) => {
  const queue = new Jobs({}, []);
  const ids = [queue.add('aborted', PENDING), queue.add('old', replacing({ dedup_id: 'e' }))];
  queue.abort(ids[0]);
  queue.send([
    { body: 'new', ...replacing({ dedup_id: 'e' }) },
    { body: 'again', ...PENDING },
  ]);
  t.deepEqual(
    ids.map((id) => queue.outcomes(id)),
    [['aborted'], ['replaced']],
  );
  queue.update({}, [{ group_id: 1 }]);
  t.deepEqual(queue.drain(), ['new', 'again']);
});

test('a pending id is taken until every group has settled its message, whatever the window is', (t) => {
  const queue = new Jobs({ dedup_window_ms: 0 }, TWO_GROUPS);
  const message = { body: 'a', ...PENDING };
  t.deepEqual(queue.send([message, message]), { ids: [1, 1], duplicates: [false, true] });
  queue.tick(2 * DAY_MS);
  queue.drain(1);
  queue.nack(queue.receive({ group_id: 2 }), { delay_ms: 0 });
  t.is(queue.add('b', PENDING), 1);
  queue.drain(2);
  const second = queue.add('c', PENDING);
  // The first message leaves the history, which must not free the id of the second.
  queue.tick(2 * DAY_MS);
  t.deepEqual([second > 1, queue.outcomes(1), queue.add('d', PENDING)], [true, [], second]);
});

test('every way of finishing frees a pending id', (t) => {
  const finishes: ((queue: Jobs, id: number) => unknown)[] = [
    (queue) => queue.nack(queue.receive(), { dead: true }),
    (queue, id) => queue.abort(id),
    (queue, id) => queue.apply('cancel', id),
    (queue) => queue.apply('purge', {}),
    (queue) => queue.tick(100),
  ];
  for (const finish of finishes) {
    const queue = new Jobs({ retention_ms: 100 });
    finish(queue, queue.add('a', { tenant: 't', key: 'k', ...PENDING }));
    t.deepEqual(queue.send([{ body: 'b', ...PENDING }]).duplicates, [false]);
  }
});

test('a pending message is a duplicate of an unsettled one of any mode, and only `replace` is replaced', (t) => {
  for (const dedup_mode of ['window', 'pending', 'replace'] as const) {
    const queue = new Jobs();
    const id = queue.add('first', { dedup_id: 'd', dedup_mode });
    t.is(queue.add('pending', PENDING), id);
    queue.add('last', replacing());
    t.deepEqual(queue.drain(), dedup_mode === 'replace' ? ['last'] : ['first', 'last']);
  }
});

test('the last message of a series runs, and the others name it', (t) => {
  const queue = new Jobs({ dedup_window_ms: 0 }, TWO_GROUPS);
  queue.add('k0', { key: 'k' });
  const ids = [queue.add('k1', replacing({ key: 'k' }))];
  const delayed = (body: string): Message => ({ body, ...replacing({ key: 'k', delay_ms: 10 }) });
  ids.push(...queue.send(['k2', 'k3', 'k4'].map(delayed)).ids);
  const last = ids.pop();
  for (const id of ids) like(t, queue.status(id, 1), { state: 'settled', outcome: 'replaced', replaced_by: last });
  queue.tick(10);
  t.deepEqual([queue.drain(1), queue.replay(1)], [['k0', 'k4'], 2]);
  queue.update({}, [...TWO_GROUPS, { group_id: 3 }]);
  for (const group_id of [1, 2, 3]) t.deepEqual(queue.drain(group_id), ['k0', 'k4']);
  queue.tick(2 * DAY_MS);
  t.is(rowBytesOf(queue.partition), 0);
});

test('a message that a group has leased is not replaced, and its retry does not block its successor', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  queue.add('old', replacing({ key: 'k' }));
  const leased = queue.receive();
  queue.add('newer', replacing({ key: 'k' }));
  queue.nack(leased, { delay_ms: 0 });
  queue.add('newest', replacing({ key: 'k' }));
  for (const group_id of [1, 2]) t.deepEqual(queue.drain(group_id), ['old', 'newest']);
});

test('constant sends postpone a series by at most max_delay_ms, and the next series starts afresh', (t) => {
  const queue = new Jobs();
  const ran: string[] = [];
  for (let at_ms = 0; at_ms < 100; at_ms += 10) {
    queue.add(`at ${at_ms}`, replacing({ delay_ms: 20, max_delay_ms: 35 }));
    queue.advance(10);
    ran.push(...queue.drain());
  }
  t.deepEqual(ran, ['at 30', 'at 70']);
});

test('constant sends do not keep a series behind a backlog beyond max_delay_ms', (t) => {
  const queue = new Jobs();
  const ran: string[] = [];
  queue.add('other');
  for (let at_ms = 0; at_ms < 60; at_ms += 10) {
    queue.add('other');
    queue.add(`at ${at_ms}`, replacing({ max_delay_ms: 20 }));
    ran.push(...bodies(queue.receive({ max: 1 })).filter((body) => body !== 'other'));
    queue.advance(10);
  }
  t.deepEqual(ran, ['at 20']);
});

test('a late send replaces a message that is still delayed, and without max_delay_ms also a ready one', (t) => {
  const queue = new Jobs();
  for (const [at, fields] of [{ delay_ms: 25 }, { max_delay_ms: 0 }, {}].entries()) {
    queue.add(`v${at}`, replacing(fields));
    queue.advance(10);
  }
  t.deepEqual(queue.drain(), ['v2']);
});

test('a send finds a message that was never delayed without a search of the history', (t) => {
  const queue = new Jobs();
  const ids = [queue.add('old', replacing()), queue.add('first', { ...PENDING, dedup_id: 'e' })];
  queue.partition.messages.withId = () => t.fail();
  queue.add('new', replacing());
  t.deepEqual([queue.add('again', { ...PENDING, dedup_id: 'e' }), queue.drain()], [ids[1], ['first', 'new']]);
});

test('a repeated send does not restore an older body', (t) => {
  const queue = new Jobs();
  for (const sequence of [1, 2, 1])
    queue.send([{ body: `v${sequence}`, sequence, ...replacing() }], { producer_id: 7n });
  t.deepEqual(queue.drain(), ['v2']);
});

test("a message's own retry settings override the group's, also after a redrive that follows its history", (t) => {
  const queue = new Jobs({ max_attempts: 9, history_ms: 0 });
  const id = queue.add('a', { retry: { max_attempts: 2, backoff_min_ms: 7, backoff_max_ms: 7 } });
  for (const _ of ['sent', 'redriven']) {
    queue.nack(queue.receive());
    t.is(queue.status(id)?.due_ms, queue.wall_ms + 7);
    queue.advance(7);
    queue.receive();
    queue.tick(LEASE_MS);
    like(t, queue.deadLetters(), [{ attempts: 2 }]);
    t.is(queue.partition.messages.count, 0);
    queue.redrive();
  }
  queue.nack(queue.receive(), { dead: true });
  queue.tick();
  queue.apply('dead_letters', { ids: [id] });
  t.is(rowBytesOf(queue.partition), 0);
});

test("the group's longest backoff does not cut a message's own first backoff", (t) => {
  const queue = new Jobs({ backoff_min_ms: 1, backoff_max_ms: 5 });
  const ids = [{ backoff_min_ms: 900 }, { backoff_min_ms: 900, backoff_max_ms: 7 }].map((retry) => {
    const id = queue.add('a', { retry });
    queue.nack(queue.receive());
    return id;
  });
  t.deepEqual(
    ids.map((id) => queue.status(id)?.due_ms),
    [queue.wall_ms + 900, queue.wall_ms + 7],
  );
});

test('ticks free the rows of purged delayed messages, and of the dead letters of a deleted group', (t) => {
  const queue = new Jobs({ history_ms: 0 });
  const retry = { max_attempts: 1 };
  queue.add('dead', { retry });
  queue.nack(queue.receive());
  queue.send(
    Array.from({ length: 1_200 }, (_, at) => ({ body: 'a', retry, delay_ms: DAY_MS, ...PENDING, dedup_id: `${at}` })),
  );
  const tickWhileDue = (): void => {
    for (let left = 5; left > 0 && timeToNextTimer(queue.partition, queue) <= 0; left -= 1) queue.tick();
  };
  queue.apply('purge', {});
  tickWhileDue();
  t.is(rowBytesOf(queue.partition), 56);
  queue.update({}, [{ group_id: 2 }]);
  tickWhileDue();
  t.is(rowBytesOf(queue.partition), 0);
});

test('concurrency limits the leases of a group, also those that an extension revives', (t) => {
  const queue = new Jobs({ concurrency: 3, partitions: 2 });
  queue.send([...keyed('a1', 'a2', 'a3'), { body: 'b', tenant: 't' }]);
  const first = queue.receive({ per_key: 3 });
  t.deepEqual([bodies(first), queue.group().available(true), queue.receive()], [['a1', 'a2'], 0, []]);
  queue.ack(first);
  const [expiring] = [queue.receive({ max: 1, lease_ms: 5 }), queue.receive()];
  queue.update({ concurrency: 2 });
  queue.tick(5);
  t.deepEqual(queue.settle(expiring, { action: SettleAction.EXTEND, revives: true }), [false]);
  like(t, queue.counts(), { in_flight: 1 });
});

test('with keep_results, a status has the times of the last attempt', (t) => {
  const queue = new Jobs({ keep_results: true });
  const id = queue.add('a');
  queue.nack(queue.receive(), { delay_ms: 0 });
  queue.advance(5);
  const leased = queue.receive();
  like(t, queue.status(id), { started_ms: START_MS + 5, finished_ms: 0 });
  queue.advance(3);
  queue.ack(leased);
  like(t, queue.status(id), { started_ms: START_MS + 5, finished_ms: START_MS + 8 });
  queue.replay();
  t.is(queue.status(id)?.finished_ms, undefined);
});

test('an abort keeps the start of a running attempt, but not that of an earlier one', (t) => {
  const queue = new Jobs({ keep_results: true });
  const waiting = queue.add('a');
  queue.nack(queue.receive(), { delay_ms: DAY_MS });
  const running = queue.add('b');
  const leased = queue.receive();
  queue.advance(5);
  for (const id of [waiting, running]) queue.abort(id);
  queue.nack(leased);
  like(t, queue.status(waiting), { started_ms: 0, finished_ms: START_MS + 5 });
  like(t, queue.status(running), { started_ms: START_MS, finished_ms: START_MS + 5 });
});

test('a restore ends a running message that was aborted', (t) => {
  const queue = new Jobs({}, undefined, level8Replica());
  const id = queue.add('a');
  queue.receive();
  queue.abort(id);
  new StoreRenewal(1, 1, (counter) => counter + 1_000).renew(queue.replica.machine.group(0));
  t.deepEqual(queue.outcomes(id), ['aborted']);
});

test('a restore or a recovery that leaves out an ack keeps the later messages of the same dedup_id', (t) => {
  const queue = new Jobs();
  queue.send([
    { body: 'p1', ...PENDING },
    { body: 'r1', ...replacing({ dedup_id: 'e' }) },
  ]);
  const cut = queue.replica.log.length;
  queue.drain();
  queue.add('p2', PENDING);
  for (const body of ['r2', 'r3']) queue.add(body, replacing({ dedup_id: 'e' }));
  for (const machine of [new TwoCutMachine(1, cut), new AfterGapMachine(1, cut, (counter) => counter + 1_000)]) {
    for (const [at, bytes] of queue.replica.log.entries())
      machine.apply(0, at + 1, [{ bytes, offset: COMMAND_OFFSET }]);
    const [backlog = []] = machine.features(0).partitions.get(1, queue.target.queue_id).group(1).backlogFrom(0);
    t.deepEqual(
      Array.from(backlog, (ref) => queue.replica.read(ref)),
      ['p1', 'p2', 'r3'],
    );
  }
});

test('in random histories, no ended message starts, no key runs twice at once, and no row outlasts its message', (t) => {
  for (let seed = 1; seed <= (IS_SOAK ? 60 : 4); seed += 1) {
    let draws = seed * 1_000_000;
    const below = (end: number): number => (mix(++draws) >>> 0) % end;
    const pick = <Each>(list: readonly Each[]): Each | undefined => list[below(list.length || 1)];
    const queue = new Jobs({ max_attempts: 2, keep_results: seed % 2 === 0, concurrency: 4, lease_ms: 30 }, TWO_GROUPS);
    const [ids, held]: [number[], Leased[]] = [[], []];
    const key_of = new Map<number, string>();
    const someLease = (): Leased[] => held.splice(below(held.length || 1), 1);
    const send = (): void => {
      const [key = '', dedup_mode = 'window'] = [pick(['a', 'b', '']), pick(['window', 'pending', 'replace'] as const)];
      const options = {
        ...(below(3) === 0 && { delay_ms: 25 }),
        ...(below(4) === 0 && { retry: { max_attempts: 1 } }),
      };
      const id = queue.add('m', {
        key,
        priority: 4 + below(2),
        ...options,
        ...(dedup_mode !== 'window' && { dedup_mode, dedup_id: key }),
      });
      if (!key_of.has(id)) key_of.set(id, key);
      ids.push(id);
    };
    const receive = (group_id: number): void => {
      const statusOf = (id: number) => queue.status(id, group_id - 1);
      const ended = ids.filter(
        (id) => statusOf(id)?.abort_requested || /aborted|replaced/.test(`${statusOf(id)?.outcome}`),
      );
      const leased = queue.receive({ group_id, max: 3, per_key: 1 + below(2) });
      const running = [...queue.group(group_id).unsettled.in_flight.values()].map(({ id }) => id);
      const busy_keys = running
        .filter((id) => !leased.some((each) => each.id === id))
        .map((id) => key_of.get(id) || null);
      if (
        running.length > 4 ||
        leased.some(({ id }) => ended.includes(id) || busy_keys.includes(key_of.get(id) ?? ''))
      ) {
        t.fail(`seed ${seed}`);
      }
      held.push(...leased);
    };
    const cancel = (id: number): unknown =>
      dedupIdsOf(queue.partition)?.runningReplacementOf(id)
        ? t.throws(() => queue.apply('cancel', id), { message: /has been replaced by/ })
        : queue.apply('cancel', id);
    const actions: ((group_id: number) => unknown)[] = [
      ...[send, send, send, receive, receive, receive],
      (group_id) => queue.abort(pick(ids.slice(-6)), below(2) * group_id, 'why'),
      (group_id) => queue.abort(pick(held)?.id, below(2) * group_id),
      () => queue.ack(someLease()),
      () => queue.ack(someLease()),
      () => queue.nack(someLease(), { delay_ms: below(2) * 10 }),
      () => queue.release(someLease()),
      () => queue.tick(below(30), below(8) === 0 ? 300 : -1),
      (group_id) => [queue.replay, queue.redrive][below(3)]?.call(queue, group_id),
      (group_id) =>
        [() => queue.apply('purge', {}, { group_id }), () => cancel(pick(ids) ?? 1), () => queue.carry()][below(6)]?.(),
    ];
    for (let step = 0; step < 150; step += 1) pick(actions)?.(1 + below(2));
    for (const group_id of [1, 2]) {
      t.deepEqual(queue.group(group_id).accountedFor(), queue.group(group_id).ledger.entered);
      for (const _ of [1, 2]) [queue.tick(100), queue.drain(group_id)];
      queue.apply('dead_letters', { before: queue.partition.end_position }, { group_id });
    }
    for (const _ of [1, 2]) queue.tick(2 * DAY_MS);
    t.deepEqual([queue.partition.messages.count, rowBytesOf(queue.partition)], [0, 0], `seed ${seed}`);
  }
});

const AFTER_ABORT: Record<string, [act: (queue: Jobs, id: number) => unknown, delayed: number[]]> = {
  'nothing else': [() => undefined, [1, 2]],
  'its due time': [(queue) => queue.tick(5_000), [1, 1]],
  'an abort in the other group': [(queue, id) => queue.abort(id, 2), [1, 1]],
  'its cancellation': [(queue, id) => queue.partition.cancel(id), [1, 1]],
  'a purge': [(queue) => purgeGroup(queue.partition, queue.group(1)), [0, 2]],
  'a purge of it alone': [
    ({ partition }, id) =>
      partition.delayed.table.withId(id).map((ref) => purgeOneDelayed(partition, partition.laneGroup(1), ref)),
    [1, 2],
  ],
};

for (const [name, [act, delayed]] of Object.entries(AFTER_ABORT)) {
  test(`a delayed message does not count in the group that has aborted it, after ${name}`, (t) => {
    const queue = new Jobs({}, TWO_GROUPS);
    const counts = () => [1, 2].map((group_id) => queue.counts(group_id)?.delayed);
    const [first, second] = ['a', 'b'].map((body) => queue.add(body, { delay_ms: 5_000 }));
    queue.add('later', { delay_ms: DAY_MS });
    queue.abort(first ?? 0, 1);
    t.deepEqual(counts(), [2, 3]);
    queue.abort(first ?? 0, 2);
    queue.abort(second ?? 0, 1);
    t.deepEqual(counts(), [1, 2]);
    act(queue, second ?? 0);
    t.deepEqual(counts(), delayed);
  });
}
