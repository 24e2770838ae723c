/** What `pending` and `replace` mean from feature level 5 on. The fixture restores a snapshot at each command. */
import test from 'ava';
import { rowBytesOf } from '../../../../../src/ts/store/host/memory/usage.js';
import { bodies, level4Replica, type Message, refusalOf } from './fixture.js';
import { DAY_MS, Jobs, PENDING, replacing, TWO_GROUPS } from './jobs.js';

function isDuplicate(queue: Jobs): boolean | undefined {
  return queue.send([{ body: 'probe', ...PENDING }]).duplicates[0];
}

function kill(queue: Jobs): void {
  queue.nack(queue.receive(), { dead: true });
}

/** Sends a later message with the same id, and finishes it. */
function runLater(queue: Jobs): void {
  queue.add('later', PENDING);
  queue.drain();
}

test('an abort frees the pending id of a running message', (t) => {
  const queue = new Jobs();
  const id = queue.add('a', PENDING);
  queue.receive();
  queue.abort(id);
  t.false(isDuplicate(queue));
});

test('at level 4, a running message keeps its pending id after an abort', (t) => {
  const queue = new Jobs({}, undefined, level4Replica());
  const id = queue.add('a', PENDING);
  queue.receive();
  queue.abort(id);
  t.true(isDuplicate(queue));
});

test('an abort in one group frees a pending id only once the other group has finished', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  const id = queue.add('a', PENDING);
  queue.receive();
  queue.abort(id, 1);
  t.true(isDuplicate(queue));
  queue.drain(2);
  t.false(isDuplicate(queue));
});

test('a delayed message frees its pending id once the only group that has not aborted it is deleted', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  queue.abort(queue.add('a', { delay_ms: DAY_MS, ...PENDING }), 1);
  queue.update({}, [{ group_id: 1 }]);
  t.false(isDuplicate(queue));
});

const WAYS_BACK: Record<string, (queue: Jobs) => unknown> = {
  'a redrive after its history': (queue) => [kill(queue), queue.tick(2 * DAY_MS), queue.redrive()],
  'a redrive after a later message': (queue) => [kill(queue), runLater(queue), queue.redrive()],
  'a redrive after a later message and both histories': (queue) => [
    kill(queue),
    runLater(queue),
    queue.tick(2 * DAY_MS),
    queue.redrive(),
  ],
  'a replay after a later message was aborted': (queue) => [
    queue.drain(),
    queue.abort(queue.add('later', PENDING)),
    queue.replay(),
  ],
  'a new group after a later message was cancelled': (queue) => [
    queue.drain(),
    queue.apply('cancel', queue.add('later', PENDING)),
    queue.update({}, TWO_GROUPS),
  ],
};

for (const [name, bringBack] of Object.entries(WAYS_BACK)) {
  test(`a message takes its pending id again through ${name}`, (t) => {
    const queue = new Jobs();
    const id = queue.add('a', PENDING);
    bringBack(queue);
    t.is(queue.add('probe', PENDING), id);
    for (const group_id of queue.partition.groups.keys()) queue.drain(group_id);
    t.false(isDuplicate(queue), 'the id is free after the end');
  });
}

test('a running message keeps its id taken after its successor of the mode replace is aborted', (t) => {
  const queue = new Jobs();
  const id = queue.add('running', replacing());
  queue.receive();
  queue.abort(queue.add('successor', replacing()));
  t.is(queue.add('probe', PENDING), id);
});

test('a running message is found behind any number of later ones that have finished', (t) => {
  const queue = new Jobs();
  queue.replica.twin = null;
  const id = queue.add('running', replacing());
  queue.receive();
  for (let left = 100; left > 0; left -= 1) {
    queue.add('later', replacing());
    const leased = queue.receive();
    queue.abort(queue.add('successor', replacing()));
    queue.ack(leased);
  }
  t.is(queue.add('probe', PENDING), id);
});

const REMOVALS: Record<string, (queue: Jobs) => unknown> = {
  'are dropped': (queue) => queue.apply('dead_letters', { before: queue.partition.end_position }),
  'lose their group': (queue) => [queue.update({}, [{ group_id: 2 }]), queue.tick()],
};

for (const [name, remove] of Object.entries(REMOVALS)) {
  test(`the ids of dead letters that have outlasted the history go when they ${name}`, (t) => {
    const queue = new Jobs();
    for (const body of ['a', 'b']) {
      queue.add(body, PENDING);
      kill(queue);
    }
    queue.tick(2 * DAY_MS);
    t.not(rowBytesOf(queue.partition), 0);
    remove(queue);
    t.is(rowBytesOf(queue.partition), 0);
  });
}

for (const [name, fields] of Object.entries({ ready: {}, delayed: { delay_ms: 5 } })) {
  test(`a full queue takes the replacement of a ${name} message, unless that is larger`, (t) => {
    const queue = new Jobs({ max_bytes: 4 });
    const send = (...texts: string[]) =>
      refusalOf(() => queue.send(texts.map((body) => ({ body, ...replacing(fields) }))));
    queue.add('xx');
    send('v1');
    t.is(send('v2'), null);
    t.is(send('v3', 'v4'), null, 'the second message replaces the first of the same send');
    t.is(send('v55'), 'queue_full');
    queue.update({ max_bytes: 1 });
    t.is(send('v6'), null, 'the queue is above its limit');
    queue.tick(5);
    t.deepEqual(queue.drain(), ['xx', 'v6']);
  });
}

test('a full queue refuses the successor of a message that has been leased', (t) => {
  const queue = new Jobs({ max_bytes: 2 });
  queue.add('v1', replacing());
  queue.receive();
  t.is(
    refusalOf(() => queue.add('v2', replacing())),
    'queue_full',
  );
});

test('a full queue refuses the replacement of a message that its slowest group has aborted', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  queue.add('xxxx');
  queue.drain(2);
  queue.abort(queue.add('v1', replacing()), 1);
  queue.update({ max_bytes: 4 });
  t.is(
    refusalOf(() => queue.add('v2', replacing())),
    'queue_full',
  );
});

test('at level 4, a full queue refuses a replacement', (t) => {
  const queue = new Jobs({ max_bytes: 2 }, undefined, level4Replica());
  const message: Message = { body: 'v1', ...replacing() };
  queue.send([message]);
  t.is(
    refusalOf(() => queue.send([message])),
    'queue_full',
  );
});

test('a replaced message cannot be cancelled until the last of its series has finished', (t) => {
  const queue = new Jobs();
  const [id = 0] = ['v1', 'v2', 'v3'].map((body) => queue.add(body, replacing()));
  t.is(
    refusalOf(() => queue.apply('cancel', id)),
    'message_finished',
  );
  const leased = queue.receive();
  t.deepEqual(bodies(leased), ['v3']);
  queue.ack(leased);
  t.is(queue.apply('cancel', id), 1);
});
