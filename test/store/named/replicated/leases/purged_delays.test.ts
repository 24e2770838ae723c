/** A purge, and the messages that are not due yet. */
import test from 'ava';
import { rowBytesOf } from '../../../../../src/ts/store/host/memory/usage.js';
import { isSweeping } from '../../../../../src/ts/store/host/partitions/tick.js';
import { scopedKeyHash, tenantHash } from '../../../../../src/ts/store/queue/lanes/lane.js';
import { like } from '../../../../support/like.js';
import { bodies, level4Replica, level8Replica, NONCE, Replica } from './fixture.js';
import { DAY_MS, Jobs, PENDING, replacing, TWO_GROUPS } from './jobs.js';

const DELAYED = { tenant: 't', key: 'k', delay_ms: 100 };

function purgeMatching(queue: Jobs, key: string, group_id = 1, before = queue.partition.end_position): number {
  const command = { tenant_hash: tenantHash('t', NONCE), key_hash: scopedKeyHash(key, 't', NONCE), from: 1, before };
  return queue.apply('purge_matching', command, { group_id }).count;
}

function purge(queue: Jobs, group_id = 1): number {
  return queue.apply('purge', {}, { group_id });
}

const PURGES: Record<string, (queue: Jobs, group_id?: number) => number> = {
  'a tenant': (queue, group_id) => purgeMatching(queue, '', group_id),
  'a key': (queue, group_id) => purgeMatching(queue, 'k', group_id),
  'a group': purge,
};

for (const [name, run] of Object.entries(PURGES)) {
  test(`a purge of ${name} takes a delayed message from its group alone`, (t) => {
    const queue = new Jobs({}, TWO_GROUPS);
    const id = queue.add('a', DELAYED);
    t.is(run(queue), 1);
    t.is(run(queue), 0, 'a second purge finds nothing');
    t.deepEqual(queue.outcomes(id), ['purged', undefined]);
    like(t, queue.counts(1), { delayed: 0, discarded: 1 });
    like(t, queue.counts(2), { delayed: 1, discarded: 0 });
    queue.tick(100);
    t.deepEqual(queue.drain(1), []);
    t.deepEqual(queue.drain(2), ['a']);
    t.deepEqual(queue.outcomes(id), ['purged', 'acknowledged']);
    like(t, queue.counts(1), { ready: 0, discarded: 1 });
  });

  test(`a purge of ${name} in every group frees a delayed message`, (t) => {
    const queue = new Jobs({}, TWO_GROUPS);
    queue.add('a', { ...DELAYED, ...PENDING });
    for (const group_id of [1, 2]) run(queue, group_id);
    queue.tick();
    t.is(queue.partition.unconsumed_bytes, 0);
    like(t, queue.counts(1), { discarded: 1 });
    queue.tick(2 * DAY_MS);
    t.is(rowBytesOf(queue.partition), 0);
  });

  for (const groups of [[{ group_id: 1 }], TWO_GROUPS]) {
    test(`a purge of ${name} in ${groups.length} of as many groups keeps the status of a delayed message`, (t) => {
      const queue = new Jobs({ history_ms: 1_000 }, groups);
      const id = queue.add('a', { ...DELAYED, delay_ms: DAY_MS });
      queue.tick(5_000);
      for (const { group_id } of groups) run(queue, group_id);
      t.is(queue.partition.unconsumed_bytes, 0);
      queue.tick(999);
      t.is(queue.status(id)?.outcome, 'purged');
      t.is(queue.replay(), 0, 'a replay would deliver it before its time');
      queue.update({}, [...groups, { group_id: 3 }]);
      t.deepEqual(queue.drain(3), [], 'so would a new group');
      queue.tick(100);
      t.is(queue.status(id), undefined);
    });
  }

  test(`at level 4, a purge of ${name} leaves a delayed message if there is another group`, (t) => {
    const queue = new Jobs({}, TWO_GROUPS, level4Replica());
    queue.add('a', DELAYED);
    t.is(run(queue), 0);
  });

  test(`at level 4, a purge of ${name} in the only group keeps no status of a delayed message`, (t) => {
    const queue = new Jobs({ history_ms: DAY_MS }, undefined, level4Replica());
    const id = queue.add('a', DELAYED);
    t.is(run(queue), 1);
    t.is(queue.status(id), undefined);
  });
}

const LATER_CHANGES: Record<string, (queue: Jobs, id: number) => unknown> = {
  'is rescheduled': (queue, id) => queue.apply('reschedule', { id, due_ms: queue.wall_ms + 50 }),
  'is made ready': (queue, id) => queue.apply('reschedule', { id, due_ms: 0 }),
  'is aborted and replayed': (queue, id) => [queue.abort(id), queue.replay()],
  'is cancelled': (queue, id) => queue.apply('cancel', id),
  'is replaced': (queue) => queue.add('next', { ...replacing(DELAYED), delay_ms: DAY_MS }),
  'loses its other group': (queue) => queue.update({}, [{ group_id: 1 }]),
};

for (const [name, change] of Object.entries(LATER_CHANGES)) {
  test(`a purged delayed message does not come back if it ${name}`, (t) => {
    const queue = new Jobs({}, TWO_GROUPS, level8Replica());
    const id = queue.add('a', replacing(DELAYED));
    purge(queue);
    change(queue, id);
    queue.tick(100);
    t.deepEqual(queue.drain(), []);
    like(t, queue.counts(), { discarded: 1 });
    t.is(queue.partition.sparse?.purged_delays.state_bytes, 0);
  });
}

test('a purged delayed message goes with the last group that needed it', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  queue.add('a', DELAYED);
  purge(queue);
  queue.update({}, [{ group_id: 1 }]);
  queue.tick();
  t.is(queue.partition.unconsumed_bytes, 0);
});

test('a purged delayed message holds its pending id only for the other group', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  const id = queue.add('a', { ...DELAYED, ...PENDING });
  purge(queue);
  t.is(queue.add('b', PENDING), id);
  queue.abort(id, 2);
  t.not(queue.add('c', PENDING), id);
});

for (const when of ['before', 'during']) {
  test(`a key stays in order around a message that is purged and falls due ${when === 'before' ? 'afterwards' : 'meanwhile'}`, (t) => {
    const queue = new Jobs({}, TWO_GROUPS);
    const ready = { tenant: 't', key: 'k' };
    queue.add('purged', DELAYED);
    const before = queue.partition.end_position;
    if (when === 'before') purgeMatching(queue, 'k');
    queue.add('first', ready);
    queue.tick(100);
    if (when === 'during') purgeMatching(queue, 'k', 1, before);
    queue.add('second', ready);
    t.deepEqual(bodies(queue.receive()), ['first']);
    t.deepEqual(queue.drain(2), ['first', 'purged', 'second']);
  });
}

test('a group that is created during a large purge gets none of the purged delayed messages', (t) => {
  const queue = new Jobs({}, undefined, Object.assign(new Replica(), { twin: null }));
  queue.send(Array(3_000).fill({ body: 'a', delay_ms: 100 }));
  purge(queue);
  t.true(isSweeping(queue.partition));
  queue.update({}, TWO_GROUPS);
  queue.tick(100);
  t.deepEqual(queue.drain(2), []);
});

test('a purged message that fell due behind a newer one of its key keeps its status', (t) => {
  const queue = new Jobs();
  const id = queue.add('purged', DELAYED);
  const before = queue.partition.end_position;
  queue.add('first', { tenant: 't', key: 'k' });
  queue.tick(100);
  purgeMatching(queue, 'k', 1, before);
  t.deepEqual(queue.outcomes(id), ['purged']);
  queue.add('second', { tenant: 't', key: 'k' });
  t.deepEqual(bodies(queue.receive()), ['first']);
});
