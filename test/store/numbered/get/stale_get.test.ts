/** A stale Get reads from any replica's local state, which may lag behind the master's, and moves no cursor. */
import test from 'ava';
import { decode, encode, type GetRequest, type Init } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import type { ReadResult } from '../../../../src/ts/store/numbered/get/read_queue.js';
import { getStale } from '../../../../src/ts/store/numbered/get/stale_get.js';
import { like } from '../../../support/like.js';
import { NO_CURSOR, STORE_ID, TOPIC_ID, testItem } from '../../requests.js';
import { GetFixture, texts } from './get_fixture.js';

/** A replica that acts as a follower during stale Gets. */
class Follower extends GetFixture {
  async stale(changes: Init<GetRequest> = {}): Promise<ReadResult | number> {
    const destination = { topic_id: TOPIC_ID, store_id: STORE_ID, queue_id: 0, consumer_group_id: 1 };
    const cursors = { prev_cursor_id: NO_CURSOR, next_cursor_id: NO_CURSOR };
    const request = decode('GetRequest', encode('GetRequest', { ...destination, ...cursors, limit: 100, ...changes }));
    const { view, log, machine, now_ms, unreadable } = this;
    log.role = () => ({ role: 'follower', master: 2 });
    const onUnreadable = (_queue: unknown, { code }: { code: string }): number => unreadable.push(code);
    const found = await getStale(request, { view, log, machine, now_ms, onUnreadable });
    log.role = () => ({ role: 'master' });
    return 'redirect' in found ? found.code : found;
  }

  async staleTexts(changes: Init<GetRequest> = {}): Promise<string[]> {
    const found = await this.stale(changes);
    if (typeof found === 'number') throw new Error(`refused with ${found}`);
    return texts(found);
  }
}

test('a follower serves a stale Get, and no cursor moves', async (t) => {
  const replica = new Follower();
  await replica.add('a', 'b', 'c');
  t.deepEqual(await replica.staleTexts({ limit: 2, prev_cursor_id: 2n, next_cursor_id: NO_CURSOR }), ['a', 'b']);
  t.deepEqual(await replica.staleTexts({ next_cursor_id: 2n }), ['c']);
  t.deepEqual(replica.acknowledged, []);
  like(t, (await replica.got()).cursors, { prev: 0 }, 'nothing was acknowledged');
});

test('a stale Get starts after the acknowledged cursor, and returns that cursor', async (t) => {
  const replica = new Follower();
  await replica.add('a', 'b', 'c');
  await replica.got({ limit: 2 });
  await replica.got({ prev_cursor_id: 2n, next_cursor_id: 2n, limit: 0 });
  const found = await replica.stale({ next_cursor_id: 1n });
  like(t, found, { end: { prev: 2, next: 3 } });
});

test('a stale Get applies the same filters as the master', async (t) => {
  const replica = new Follower();
  await replica.add(
    'a',
    testItem('for others', { consumer_group_ids: 2n }),
    testItem('young', { atime: 1_900_000_000n }),
  );
  t.deepEqual(await replica.staleTexts({ atime: 1_800_000_000n }), ['a']);
  t.deepEqual(await replica.staleTexts({ consumer_group_id: 2 }), ['a', 'for others', 'young']);
});

test('a stale Get returns nothing for an unused queue, and refuses a wrong destination', async (t) => {
  const replica = new Follower();
  like(t, await replica.stale({ next_cursor_id: 7n }), { items: 0, end: { prev: 0, next: 7 } });
  t.is(await replica.stale({ topic_id: 7 }), RetCode.RANGE_TOPIC);
  t.is(await replica.stale({ queue_id: 77 }), RetCode.RANGE_PUB);
  t.is(await replica.stale({ consumer_group_id: 65 }), RetCode.GET_ADJUST_CURSOR_ID_FAIL);
});

test('a stale Get treats an out-of-range cursor as no cursor', async (t) => {
  const replica = new Follower();
  const absurd = { next_cursor_id: 2n ** 63n };
  like(t, await replica.stale(absurd), { items: 0, end: { prev: 0, next: 0 } });
  await replica.add('a');
  t.deepEqual(await replica.staleTexts(absurd), ['a']);
});

test('a value that cannot be read is refused and reported', async (t) => {
  const replica = new Follower();
  await replica.add('a');
  replica.log.corrupt.add(1);
  t.is(await replica.stale(), RetCode.GET_ITEM_BY_CURSOR_ID);
  t.deepEqual(replica.unreadable, ['LOG_CORRUPT']);
});
