/** From feature level 5 on, `history_ms` counts from the end of a message. */
import test from 'ava';
import { type MessageOutcome, ResultNote, SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { historyBytes } from '../../../../../src/ts/store/features/history/state/history.js';
import { hasExpiredData } from '../../../../../src/ts/store/host/partitions/tick.js';
import { END_PRECISION_MS } from '../../../../../src/ts/store/queue/limits.js';
import { LEASE_MS, level4Replica } from './fixture.js';
import { Jobs, replacing, TWO_GROUPS } from './jobs.js';

const HISTORY_MS = 1_000;
const LONG_MS = 10 * HISTORY_MS;
const SETTINGS = { history_ms: HISTORY_MS };

/** Each ends a message that has waited for longer than `history_ms`, and names its outcome. */
const ENDINGS: Record<string, [outcome: MessageOutcome, end: (queue: Jobs, id: number) => unknown]> = {
  'an ack': ['acknowledged', (queue) => queue.drain()],
  'a dropped dead letter': [
    'dead_lettered',
    (queue, id) => [queue.nack(queue.receive(), { dead: true }), queue.apply('dead_letters', { ids: [id] })],
  ],
  'an abort': ['aborted', (queue, id) => queue.abort(id)],
  'a purge': ['purged', (queue) => queue.apply('purge', {})],
  'a purge of its key': ['purged', (queue) => queue.apply('purge_matching', { from: 1, before: 100 })],
  'an expiry': ['expired', (queue) => [queue.update({ retention_ms: 5 }), queue.tick()]],
  'a replacement': ['replaced', (queue) => queue.add('next', replacing({ delay_ms: 10 * LONG_MS }))],
  'an ack after a redrive': [
    'acknowledged',
    (queue) => [queue.nack(queue.receive(), { dead: true }), queue.tick(500), queue.redrive(), queue.drain()],
  ],
  'an ack after a replay': ['acknowledged', (queue) => [queue.drain(), queue.tick(500), queue.replay(), queue.drain()]],
  'a late ack after an abort': [
    'acknowledged',
    (queue, id) => {
      const leased = queue.receive();
      queue.abort(id);
      queue.tick(LEASE_MS);
      queue.tick(500);
      queue.ack(leased);
    },
  ],
};

for (const [name, [outcome, end]] of Object.entries(ENDINGS)) {
  test(`a status stays for history_ms after ${name}, and then goes`, (t) => {
    const queue = new Jobs(SETTINGS);
    const id = queue.add('a', replacing());
    queue.tick(LONG_MS);
    end(queue, id);
    queue.tick(HISTORY_MS - 1);
    t.is(queue.status(id)?.outcome, outcome);
    queue.advance(END_PRECISION_MS + 1);
    t.true(hasExpiredData(queue.partition, queue), 'the master knows that a tick is due');
    queue.tick();
    t.is(queue.status(id), undefined);
    t.is(queue.partition.laneGroup(1).ends?.state_bytes, 0);
  });
}

test('at level 4, history_ms counts from when a message became ready', (t) => {
  const queue = new Jobs(SETTINGS, undefined, level4Replica());
  const id = queue.add('a');
  queue.tick(LONG_MS);
  queue.drain();
  queue.tick();
  t.is(queue.status(id), undefined);
});

test("a result stays for history_ms after the slowest group's end", (t) => {
  const queue = new Jobs({ keep_results: true, ...SETTINGS }, TWO_GROUPS);
  const id = queue.add('a');
  queue.settle(queue.receive(), { action: SettleAction.ACK, notes: [ResultNote.STORED], results: [Buffer.from('42')] });
  queue.tick(500);
  queue.drain(2);
  queue.tick(HISTORY_MS - 1);
  const { result } = queue.status(id) ?? {};
  t.is(result && queue.replica.read(result), '42');
});

test('a queue whose messages end promptly and in order records no ends, and keeps them long enough', (t) => {
  const queue = new Jobs(SETTINGS);
  const [id] = queue.send(['a', 'b']).ids;
  queue.advance(END_PRECISION_MS);
  queue.drain();
  t.is(queue.partition.laneGroup(1).ends, null);
  queue.tick(HISTORY_MS - 1);
  t.is(queue.status(id)?.outcome, 'acknowledged');
});

test('a backlog that ends in order takes less than one byte for each message', (t) => {
  const queue = new Jobs(SETTINGS);
  queue.replica.twin = null;
  queue.send(new Array<string>(3_000).fill('a'));
  queue.advance(LONG_MS);
  queue.drain();
  t.true((queue.partition.laneGroup(1).ends?.state_bytes ?? Number.NaN) < 3_000);
});

test('the ends count in the size of the state', (t) => {
  const sizes = [0, LONG_MS].map((wait_ms) => {
    const queue = new Jobs(SETTINGS);
    queue.add('a');
    queue.advance(wait_ms);
    queue.drain();
    return queue.state.state_bytes - (queue.partition.laneGroup(1).ends?.state_bytes ?? 0);
  });
  t.is(sizes[0], sizes[1]);
});

test('a long job does not keep the later messages that ended before it', (t) => {
  const queue = new Jobs(SETTINGS);
  const [long, short] = queue.send(['long', 'short']).ids;
  const leased = queue.receive({ max: 1 });
  queue.drain();
  queue.advance(500);
  queue.ack(leased);
  queue.tick(600);
  t.is(queue.status(short), undefined);
  t.is(queue.status(long)?.outcome, 'acknowledged');
});

test('a history that is too large loses the messages that ended first', (t) => {
  const queue = new Jobs();
  const ids = [queue.add('p')];
  queue.drain();
  ids.push(...queue.send(['a', 'b']).ids);
  const leased = queue.receive();
  for (const each of leased.toReversed()) queue.ack([each]);
  queue.advance(100);
  ids.push(queue.add('q'));
  queue.drain();
  const lost: (number | undefined)[] = [];
  for (const _ of ids) {
    queue.tick(0, historyBytes(queue.partition) - 1);
    lost.push(ids.find((id) => !lost.includes(id) && queue.status(id) === undefined));
  }
  t.deepEqual(lost, [ids[0], ids[2], ids[1], ids[3]]);
});

test('a purge that takes several ticks keeps all of its messages', (t) => {
  const queue = new Jobs(SETTINGS);
  queue.replica.twin = null;
  for (let left = 30; left > 0; left -= 1) queue.send(new Array<string>(1_000).fill('a'));
  queue.advance(LONG_MS);
  queue.apply('purge', {});
  for (let left = 100; left > 0 && queue.partition.shared?.is_behind; left -= 1) queue.tick();
  queue.tick();
  t.is(queue.partition.laneGroup(1).ends?.positions.count, 30_000);
});

test('a snapshot keeps its bytes when later acks extend its last run', (t) => {
  const queue = new Jobs(SETTINGS);
  queue.send(['a', 'b']);
  queue.advance(LONG_MS);
  queue.ack(queue.receive({ max: 1 }));
  const parts = queue.replica.machine.snapshot(0);
  const bytes = Buffer.concat(parts);
  queue.drain();
  t.true(Buffer.concat(parts).equals(bytes));
});

test('a dead letter that has outlasted the history keeps its last error through a redrive', (t) => {
  const queue = new Jobs(SETTINGS);
  const id = queue.add('job');
  queue.nack(queue.receive(), { dead: true, reason: 'declined' });
  queue.tick(LONG_MS);
  queue.redrive();
  queue.carry();
  const errors = queue.status(id)?.failures.map(({ location }) => location && queue.replica.read(location));
  t.deepEqual(errors, ['declined']);
  queue.drain();
  queue.tick(LONG_MS);
  t.false(queue.partition.laneGroup(1).outcomes.has_rows);
});
