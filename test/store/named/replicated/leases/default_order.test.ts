/** By default, a dead letter blocks its key unless its handler has refused it. The fixture restores a snapshot at each command. */
import test from 'ava';
import { StrictOrder } from '../../../../../src/ts/protocol/queues/strict_order.js';
import { timeToNextTimer } from '../../../../../src/ts/store/host/partitions/tick.js';
import { tenantHash } from '../../../../../src/ts/store/queue/lanes/lane.js';
import { bodies, keyed, LEASE_MS, NONCE } from './fixture.js';
import { DAY_MS, Jobs } from './jobs.js';

const DEFAULT = { strict_order: StrictOrder.UNLESS_REFUSED, max_attempts: 1 };
const REFUSAL = { dead: true, refused: true };
/** More than one command can handle. */
const MANY = 2_500;

/** A queue in which a1 has died, and a2 and a3 follow it. */
function afterDeath(settings = {}, nack = {}): Jobs {
  const queue = new Jobs({ ...DEFAULT, ...settings });
  queue.send(keyed('a1', 'a2', 'a3').map((each) => ({ ...each, tenant: 'one' })));
  queue.nack(queue.receive(), nack);
  return queue;
}

function finishTicks(queue: Jobs): void {
  for (let left = 100; left > 0 && timeToNextTimer(queue.partition, queue) === 0; left -= 1) queue.tick();
}

function outlastHistory(queue: Jobs): void {
  for (const _round of [1, 2, 3, 4]) queue.tick(2 * DAY_MS);
}

function reverse(queue: Jobs, since_ms = 0): void {
  queue.apply('replay', { since_ms, only_purged: true });
}

test('used-up attempts, and `dead` without `refused`, block the key until a redrive', (t) => {
  for (const queue of [afterDeath(), afterDeath({ max_attempts: 5 }, { dead: true })]) {
    t.deepEqual([queue.receive(), queue.group().blocked_keys], [[], 1]);
    queue.redrive();
    t.deepEqual(queue.drain(), ['a1', 'a2', 'a3']);
  }
});

test('a refusal frees the key, unless strict_order is true', (t) => {
  t.deepEqual(afterDeath({}, REFUSAL).drain(), ['a2', 'a3']);
  t.deepEqual(afterDeath({ strict_order: StrictOrder.ALWAYS }, REFUSAL).drain(), []);
});

test('a dead letter queue or a retention turns the default off, also for the keys that are blocked', (t) => {
  for (const settings of [{ dead_letter_queue: 'failed' }, { retention_ms: DAY_MS }]) {
    t.deepEqual(afterDeath(settings).drain(), ['a2', 'a3']);
    const queue = afterDeath();
    queue.update(settings);
    t.deepEqual(queue.drain(), ['a2', 'a3']);
  }
});

test('a dead letter from before the default blocks nothing', (t) => {
  const queue = afterDeath({ strict_order: StrictOrder.NEVER });
  queue.update(DEFAULT);
  t.deepEqual(queue.drain(), ['a2', 'a3']);
});

for (const death of ['a nack', 'an expiry']) {
  test(`per_key works, and the rest of a reply waits after ${death} of its first message, at no attempt`, (t) => {
    const queue = new Jobs(DEFAULT);
    queue.send(keyed('a1', 'a2', 'a3'));
    const leased = queue.receive({ per_key: 3 });
    t.deepEqual(bodies(leased), ['a1', 'a2', 'a3']);
    if (death === 'a nack') queue.nack(leased.slice(0, 1));
    else queue.tick(LEASE_MS);
    t.deepEqual(queue.ack(leased.slice(1)), [false, false]);
    t.deepEqual([queue.receive({ per_key: 3 }), queue.deadLetters().length], [[], 1]);
    queue.redrive();
    const again = queue.receive({ per_key: 3 }).map(({ body, attempt }) => `${body} ${attempt}`);
    t.deepEqual(again, ['a1 1', 'a2 1', 'a3 1']);
  });
}

test('a death in the middle of a reply lets the earlier message finish, and blocks the later one', (t) => {
  const queue = new Jobs({ ...DEFAULT, max_attempts: 5, backoff_min_ms: 0 });
  queue.send(keyed('a1', 'a2', 'a3'));
  const leased = queue.receive({ per_key: 3 });
  queue.nack(leased.slice(1, 2), { dead: true });
  queue.nack(leased.slice(0, 1));
  const again = queue.receive({ per_key: 3 });
  t.deepEqual([bodies(again), queue.ack(again), queue.receive()], [['a1'], [true], []]);
  queue.redrive();
  t.deepEqual(queue.drain(), ['a2', 'a3']);
});

const PURGES: Record<string, (queue: Jobs) => unknown> = {
  'a group': (queue) => queue.apply('purge', {}),
  'a tenant': (queue) =>
    queue.apply('purge_matching', {
      tenant_hash: tenantHash('one', NONCE),
      from: 1,
      before: queue.partition.end_position,
    }),
};

for (const [what, purge] of Object.entries(PURGES)) {
  test(`the reversed purge of ${what} puts its messages behind their dead letter again`, (t) => {
    for (const strict_order of [StrictOrder.UNLESS_REFUSED, StrictOrder.ALWAYS]) {
      const queue = afterDeath({ strict_order });
      // Without the block, the dead letter's message would have left the history by now.
      outlastHistory(queue);
      purge(queue);
      queue.tick(1_000);
      t.is(queue.group().blocked_keys, 0);
      reverse(queue);
      t.deepEqual([queue.receive(), queue.group().blocked_keys, queue.status(2)?.blocked_by], [[], 1, 1]);
      queue.redrive();
      t.deepEqual(queue.drain(), ['a1', 'a2', 'a3']);
      outlastHistory(queue);
      t.is(queue.partition.messages.count, 0);
    }
  });

  test(`a dead letter that is redriven between the purge of ${what} and its reversal runs first`, (t) => {
    const queue = afterDeath();
    purge(queue);
    queue.send([{ body: 'a4', key: 'a', tenant: 'one' }]);
    queue.redrive();
    reverse(queue);
    t.deepEqual(queue.drain(), ['a1', 'a2', 'a3', 'a4']);
    outlastHistory(queue);
    t.is(queue.partition.messages.count, 0);
  });
}

test('after a purge, a redriven dead letter waits for a running message of its key, and precedes the waiting ones', (t) => {
  const queue = afterDeath();
  queue.apply('purge', {});
  queue.send(keyed('a4', 'a5').map((each) => ({ ...each, tenant: 'one' })));
  const running = queue.receive();
  queue.redrive();
  t.deepEqual([bodies(running), queue.receive(), queue.group().blocked_keys], [['a4'], [], 0]);
  queue.ack(running);
  t.deepEqual(queue.drain(), ['a1', 'a5']);
});

test('a plain replay of the purged messages waits for their dead letter, unless it covers that too', (t) => {
  for (const covers of [false, true]) {
    const queue = new Jobs(DEFAULT);
    queue.send(keyed('a1'));
    queue.nack(queue.receive());
    queue.tick(1_000);
    queue.send(keyed('a2'));
    queue.apply('purge', {});
    queue.apply('replay', { since_ms: covers ? 0 : queue.wall_ms });
    t.deepEqual([queue.drain(), queue.deadLetters().length], covers ? [['a1', 'a2'], 0] : [[], 1]);
  }
});

test('a reversal blocks nothing after a drop, a change of the setting, or from a time after the purge', (t) => {
  const changes: ((queue: Jobs) => unknown)[] = [
    (queue) => queue.apply('dead_letters', { ids: [1] }),
    (queue) => [queue.update({ strict_order: StrictOrder.NEVER }), queue.update(DEFAULT)],
  ];
  for (const change of changes) {
    const queue = afterDeath();
    queue.apply('purge', {});
    change(queue);
    reverse(queue);
    t.deepEqual(queue.drain(), ['a2', 'a3']);
  }
  const queue = afterDeath();
  queue.apply('purge', {});
  queue.tick(1_000);
  queue.send(keyed('b1'));
  queue.apply('purge', {});
  reverse(queue, queue.wall_ms);
  t.deepEqual([queue.drain(), queue.group().blocked_keys], [['b1'], 0]);
});

test('the reversal of the last purge blocks only the keys that this purge has freed', (t) => {
  const queue = afterDeath();
  queue.apply('purge', { purge_id: 1 });
  queue.send(keyed('b1', 'b2'));
  queue.nack(queue.receive());
  queue.send([{ body: 'a4', key: 'a', tenant: 'one' }]);
  queue.apply('purge', { purge_id: 2 });
  queue.apply('replay', { only_purged: true, purge_id: 2 });
  t.deepEqual([queue.drain(), queue.group().blocked_keys], [['a4'], 1]);
  reverse(queue);
  t.deepEqual([queue.drain(), queue.group().blocked_keys], [[], 2]);
});

test('a redrive between the steps of a reversal runs each dead letter first', (t) => {
  const queue = new Jobs(DEFAULT);
  queue.replica.twin = null;
  for (const body of ['first', 'second']) queue.send(Array.from({ length: MANY }, (_, at) => ({ body, key: `${at}` })));
  queue.nack(queue.receive({ max: MANY }));
  queue.apply('purge', {});
  reverse(queue);
  t.true(queue.group().blocked_keys < MANY);
  for (let left = 100; left > 0 && queue.group().dead.count > 0; left -= 1) queue.redrive();
  finishTicks(queue);
  t.deepEqual(queue.drain(), [...Array(MANY).fill('first'), ...Array(MANY).fill('second')]);
});

test('at feature level 8, a purge frees a key for good', (t) => {
  const queue = afterDeath({ strict_order: StrictOrder.ALWAYS });
  queue.replica.level = 8;
  queue.apply('purge', {});
  reverse(queue);
  t.deepEqual(queue.drain(), ['a2', 'a3']);
});
