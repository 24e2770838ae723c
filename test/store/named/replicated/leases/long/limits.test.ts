/** The limits of store/queue/limits.ts, at their real sizes. */

import test from 'ava';
import { DIGEST_BYTES } from '../../../../../../src/ts/store/queue/digests.js';
import { DEDUP_IDS_MAX, STEP_MESSAGES_MAX, UNSETTLED_MAX } from '../../../../../../src/ts/store/queue/limits.js';
import { like } from '../../../../../support/like.js';
import { bodies, keyed, level2Replica, refusalOf } from '../fixture.js';
import { largeQueue } from '../limits_setup.js';

test.serial(
  'at level 2, serves other keys behind a blocked key until UNSETTLED_MAX, and again once there is space',
  (t) => {
    const queue = largeQueue(UNSETTLED_MAX - 1, { body: 'a', key: 'a' }, {}, level2Replica());
    queue.send(keyed('b1', 'c1'));
    const leased = Array.from({ length: UNSETTLED_MAX / STEP_MESSAGES_MAX }, (_, round) => {
      t.is(queue.group().unsettled.count, round * STEP_MESSAGES_MAX);
      return queue.receive();
    }).flat();
    t.deepEqual(bodies(leased), ['a', 'b1']);
    t.deepEqual([queue.receive(), queue.group().available(true)], [[], 0]);
    like(t, queue.counts(), { ready: UNSETTLED_MAX - 1, in_flight: 2 });
    queue.ack(leased.slice(1));
    t.deepEqual(bodies(queue.receive()), ['c1']);
  },
);

test.serial('at level 6, refuses new dedup_ids at DEDUP_IDS_MAX, and forgets none early', (t) => {
  const queue = largeQueue(0, undefined, { dedup_window_ms: 1_000 });
  const send = (...ids: string[]) => queue.send(ids.map((dedup_id) => ({ body: 'm', dedup_id })));
  queue.replica.level = 6;
  send('oldest');
  const filler = 'x'.repeat(DIGEST_BYTES);
  for (let count = 2; count < DEDUP_IDS_MAX; count += 1) queue.partition.dedup.add(filler, 1, queue.wall_ms);
  const before = queue.snapshot();
  t.is(
    refusalOf(() => send('one', 'two')),
    'dedup_table_full',
  );
  t.true(queue.snapshot().equals(before));
  t.deepEqual(send('one', 'oldest').duplicates, [false, true]);
  t.deepEqual(queue.send(['without a dedup_id']).duplicates, [false]);
  queue.advance(1_000);
  t.deepEqual(send('two').duplicates, [false]);
});
