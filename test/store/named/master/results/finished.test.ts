/** The pages of a list of finished messages, and the order of their places. */
import test, { type ExecutionContext } from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import type { Init, ListMessagesRequest } from '../../../../../src/ts/protocol/messages.js';
import { historyBytes } from '../../../../../src/ts/store/features/history/state/history.js';
import { placesOf } from '../../../../../src/ts/store/features/results/master/finished_order.js';
import { like } from '../../../../support/like.js';
import { message, receiptsOf } from '../../fixture.js';
import { level4Replica } from '../../replicated/leases/fixture.js';
import { SingleJobs } from '../../replicated/leases/single_jobs.js';
import { assertRefused } from '../../shared_store.js';
import { callService } from '../fixture.js';
import { type Master, startJobs } from './fixture.js';

type Fields = Init<ListMessagesRequest>;

const FINISHED = { state: 'settled', limit: 100 };

/** The ids on each page. */
async function pagesOf({ call }: Master, fields: Fields = {}): Promise<number[][]> {
  const pages: number[][] = [];
  for (let cursor = { after: 0, from_ms: 0 }; pages.length < 9; ) {
    const { messages, next, next_ms } = await call('ListMessages', { ...FINISHED, ...fields, ...cursor });
    pages.push(messages.map(({ id }) => id));
    if (next === 0) break;
    cursor = { after: next, from_ms: next_ms };
  }
  return pages;
}

/** The messages 1 to 5 are acknowledged. They have the same size, and the keys "a" to "e". */
async function withFiveFinished(t: ExecutionContext): Promise<Master> {
  const master = await startJobs(t);
  const { client, run, send, receive } = master;
  await send(...Array.from('abcde', (key) => message('job', { key })));
  await run(client.leases.ack('jobs', receiptsOf(await receive())));
  return master;
}

const IN_PAIRS = [[1, 2], [3, 4], [5]];

test('a page has at most `limit` messages', async (t) => {
  t.deepEqual(await pagesOf(await withFiveFinished(t), { limit: 2 }), IN_PAIRS);
});

test('a page has the messages that fit into page_bytes_max, and at least one', async (t) => {
  const master = await withFiveFinished(t);
  master.limit({ page_bytes_max: (2 * master.store.partition('jobs').messages.sum.bytes) / 5 });
  t.deepEqual(await pagesOf(master), IN_PAIRS);
  master.limit({ page_bytes_max: 1 });
  t.deepEqual(await pagesOf(master), [[1], [2], [3], [4], [5]]);
});

test('a page examines at most examined_finished_max messages, so a search by key may give empty pages', async (t) => {
  const master = await withFiveFinished(t);
  master.limit({ examined_finished_max: 2 });
  t.deepEqual(await pagesOf(master, { key: 'c' }), [[], [3], []]);
});

test('a list has the messages with the requested outcome, and none that is unfinished', async (t) => {
  const master = await startJobs(t);
  await master.send('acknowledged');
  await master.ackNext();
  await master.reject('dead');
  await master.send('running');
  await master.receive();
  t.deepEqual(await pagesOf(master), [[1, 2]]);
  t.deepEqual(await pagesOf(master, { outcome: 'acknowledged' }), [[1]]);
  t.deepEqual(await pagesOf(master, { outcome: 'dead_lettered' }), [[2]]);
});

test('a dead letter whose replay was acknowledged is listed as settled', async (t) => {
  const { reject, ackNext, call } = await startJobs(t);
  await reject('declined');
  await call('ReplayGroup', { since_ms: 0 });
  await ackNext();
  like(t, (await call('ListMessages', FINISHED)).messages, [
    { state: 'settled', details: { outcome: 'acknowledged' } },
  ]);
});

test('a message that was purged after its redrive is in the list of the purged ones', async (t) => {
  const master = await startJobs(t);
  await master.reject('declined');
  await master.call('RedriveMessages', { all: true });
  await master.call('PurgeGroup', {});
  t.deepEqual(await pagesOf(master, { outcome: 'purged' }), [[1]]);
});

test('a queue without groups lists its aborted messages', async (t) => {
  const { store, client, target, run, send } = await startJobs(t, { groups: [] });
  const [, id = ''] = await send('waiting', 'aborted');
  await run(client.status.abort('jobs', id, {}));
  const { messages } = await run(callService(store, 'ListMessages', { ...target, group_id: 0 }, FINISHED));
  like(t, messages, { length: 1, 0: { id: 2, details: { outcome: 'aborted' } } });
});

test('a list refuses an unknown outcome and a negative time', async (t) => {
  const { call } = await startJobs(t);
  await assertRefused(t, call('ListMessages', { ...FINISHED, outcome: 'done' }), 'invalid_argument', /outcome/);
  await assertRefused(t, call('ListMessages', { ...FINISHED, from_ms: -1 }), 'invalid_argument', /from_ms/);
});

function places(queue: SingleJobs, fields: Fields = {}) {
  return [...placesOf(queue.partition, queue.partition.laneGroup(1), complete('ListMessagesRequest', fields))];
}

const positions = (queue: SingleJobs, fields?: Fields): number[] =>
  places(queue, fields).map(({ position }) => position);

test('a message without a recorded end comes before the ends of the time at which it became ready', (t) => {
  const queue = new SingleJobs({ keep_results: true }, undefined, level4Replica());
  queue.send(['ends at level 5', 'ends at level 4']);
  const leased = queue.receive();
  queue.ack(leased.slice(1));
  queue.replica.level = 5;
  queue.ack(leased.slice(0, 1));
  t.deepEqual(positions(queue), [2, 1]);
  t.deepEqual(positions(queue, { descending: true }), [1, 2]);
});

/** The messages 1 to 6 have ended in this order. Only the odd ones were slow enough for their ends to be recorded. */
function withMixedEnds(): SingleJobs {
  const queue = new SingleJobs();
  for (const running_ms of [100, 0, 100, 0, 100, 0]) {
    queue.add('job');
    queue.advance(running_ms);
    queue.drain();
    queue.advance(100);
  }
  return queue;
}

test('a page continues after a cursor that comes without its time', (t) => {
  const queue = withMixedEnds();
  for (const [at, { cursor }] of places(queue).entries())
    t.deepEqual(positions(queue, { after: cursor }), [1, 2, 3, 4, 5, 6].slice(at + 1));
});

test('a page continues after a cursor whose message has left the history', (t) => {
  const queue = withMixedEnds();
  for (const [at, { cursor, time_ms }] of places(queue).entries()) {
    queue.tick(0, historyBytes(queue.partition) - 1);
    t.deepEqual(positions(queue, { after: cursor, from_ms: time_ms }), [1, 2, 3, 4, 5, 6].slice(at + 1));
  }
});

test('a page continues at the time of a cursor whose message has been cancelled', (t) => {
  const queue = new SingleJobs();
  queue.add('slow');
  const slow = queue.receive();
  queue.replica.level = 4;
  const id = queue.add('cancelled');
  queue.drain();
  queue.replica.level = 5;
  queue.advance(100);
  queue.ack(slow);
  const [first] = places(queue);
  queue.apply('cancel', id);
  t.deepEqual(positions(queue, { after: first?.cursor, from_ms: first?.time_ms }), [1]);
});

test('a list of purged messages needs to examine no other message', (t) => {
  const queue = withMixedEnds();
  const id = queue.add('purged');
  queue.apply('purge', {});
  t.deepEqual(positions(queue, { outcome: 'purged' }).filter(Boolean), [id]);
});
