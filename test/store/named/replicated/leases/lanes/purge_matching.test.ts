/** A purge of one tenant or key, and the commands between its steps. */
import test from 'ava';
import type { Init, PurgeMatchingCommand } from '../../../../../../src/ts/protocol/messages.js';
import { digestOf } from '../../../../../../src/ts/store/queue/digests.js';
import { scopedKeyHash, tenantHash } from '../../../../../../src/ts/store/queue/lanes/lane.js';
import { NONCE } from '../fixture.js';
import { TWO_GROUPS } from '../jobs.js';
import { ONE_GROUP, SteppedQueue } from '../stepped.js';

const tenant = 'acme';
const DELAY_MS = 1_000;

/** The first command of a purge of the messages that the tenant has now. */
function purgeOf(queue: SteppedQueue, key = ''): Init<PurgeMatchingCommand> {
  const hashes = { tenant_hash: tenantHash(tenant, NONCE), key_hash: scopedKeyHash(key, tenant, NONCE) };
  return { from: 1, before: queue.partition.end_position, ...hashes };
}

/** Applies a purge with one step for each command, and returns the count of each command. */
function purgeSlowly(queue: SteppedQueue, purge = purgeOf(queue)): number[] {
  const counts: number[] = [];
  for (let from = 1; from !== 0 && counts.length < 20; ) {
    const { count, next } = queue.withSteps(1, () => queue.apply('purge_matching', { ...purge, from }));
    counts.push(count);
    from = next;
  }
  return counts;
}

test('a purge of a tenant takes one of its ready or delayed messages for each step', (t) => {
  const queue = new SteppedQueue();
  const [ready, delayed] = [
    { body: 'ready', tenant },
    { body: 'delayed', tenant, delay_ms: DELAY_MS },
  ];
  queue.send([delayed, ready, { body: 'other', tenant: 'other' }, ready, delayed, ready]);
  t.deepEqual(purgeSlowly(queue), [1, 1, 1, 1, 1]);
  queue.advance(DELAY_MS);
  t.deepEqual(queue.drain(), ['other']);
});

test('a purge of a key leaves the other keys of its tenant', (t) => {
  const queue = new SteppedQueue();
  queue.send(['a', 'b'].map((key) => ({ body: key, key, tenant })));
  queue.apply('purge_matching', purgeOf(queue, 'a'));
  t.deepEqual(queue.drain(), ['b']);
});

test('a purge of a tenant continues a replay first, and discards nothing until that has finished', (t) => {
  const queue = new SteppedQueue();
  queue.apply('cancel', queue.add('gone'));
  queue.send(Array(6).fill({ body: 'm', tenant }));
  queue.drain();
  queue.withSteps(0, () => queue.replay());
  const first = queue.withSteps(1, () => queue.apply('purge_matching', purgeOf(queue)));
  t.deepEqual(first, { count: 0, left_out: 0, next: 1 });
  t.deepEqual(queue.apply('purge_matching', purgeOf(queue)), { count: 6, left_out: 0, next: 0 });
});

test('a step of a purge that made no progress is applied when it comes again', (t) => {
  const queue = new SteppedQueue();
  queue.add('a', { tenant });
  const purge = { ...purgeOf(queue), change: { key: digestOf('purge'), time_ms: queue.wall_ms } };
  queue.withSteps(0, () => queue.apply('purge_matching', purge));
  t.deepEqual(queue.apply('purge_matching', purge), { count: 1, left_out: 0, next: 0 });
});

test('at level 4, a purge of a tenant in one of two groups leaves a message that has fallen due since its start', (t) => {
  const queue = new SteppedQueue({}, TWO_GROUPS, 4);
  queue.send([
    { body: 'ready', tenant },
    { body: 'delayed', tenant, delay_ms: DELAY_MS },
  ]);
  const purge = purgeOf(queue);
  queue.tick(DELAY_MS);
  queue.apply('purge_matching', purge);
  t.deepEqual(queue.drain(), ['delayed']);
});

test('at level 4, a purged message keeps its status unless it fell due behind a newer one of its key', (t) => {
  const queue = new SteppedQueue({}, ONE_GROUP, 4);
  const ready = queue.add('ready', { tenant });
  const delayed = queue.add('delayed', { tenant, key: 'k', delay_ms: DELAY_MS });
  const purge = purgeOf(queue);
  queue.add('newer', { tenant, key: 'k' });
  queue.tick(DELAY_MS);
  queue.apply('purge_matching', purge);
  t.deepEqual(queue.outcomes(ready), ['purged']);
  t.deepEqual(queue.outcomes(delayed), []);
});

class PubQueue extends SteppedQueue {
  override entry() {
    return { ...super.entry(), pub_id: 1 };
  }
}

test("a purge of a pub's group leaves a later item whose cursor is below the end of the purge", (t) => {
  const queue = new PubQueue();
  queue.send([{ body: 'dead', tenant, sequence: 1 }], { copied_through: 1 });
  queue.nack(queue.receive(), { dead: true });
  const purge = purgeOf(queue);
  queue.send([{ body: 'later', tenant, sequence: 2 }], { copied_through: 2 });
  queue.apply('purge_matching', purge);
  t.deepEqual(queue.drain(), ['later']);
});

for (const history_ms of [0, 1_000]) {
  test(`with history_ms ${history_ms}, a group announces a delayed message that a purge of its tenant takes`, (t) => {
    const queue = new SteppedQueue({ history_ms });
    const id = queue.add('a', { tenant, delay_ms: DELAY_MS });
    const announced = queue.announcements();
    queue.apply('purge_matching', purgeOf(queue));
    t.deepEqual(announced, [id]);
  });
}
