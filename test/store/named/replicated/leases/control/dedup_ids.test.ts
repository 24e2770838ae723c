/** The tables that find messages by their `dedup_id`, and when a message enters and leaves them. */
import test from 'ava';
import { DedupMode } from '../../../../../../src/ts/common/queue_api/message_fields.js';
import { eventCountsOf } from '../../../../../../src/ts/store/cluster/moves/state/event_counts.js';
import { dedupIdsOf } from '../../../../../../src/ts/store/features/dedup/state/dedup_ids.js';
import { partsOf } from '../../../../../../src/ts/store/features/dedup/state/digest_columns.js';
import { EarlierIds } from '../../../../../../src/ts/store/features/dedup/state/earlier_ids.js';
import { UniqueIds } from '../../../../../../src/ts/store/features/dedup/state/unique_ids.js';
import { digestOf } from '../../../../../../src/ts/store/queue/digests.js';
import { entriesLeftBy } from '../../../retained_entries.js';
import { level4Replica } from '../fixture.js';
import { DAY_MS, Jobs, PENDING, replacing, TWO_GROUPS } from '../jobs.js';
import { restored } from './fixture.js';

const DIGEST = digestOf('d');

/** Messages of one `dedup_id`, none of which is open. */
function earlierIds(...ids: number[]): EarlierIds {
  const earlier = new EarlierIds();
  for (const id of ids) earlier.add(id, partsOf(DIGEST));
  return earlier;
}

/** Messages of which each has replaced the one before. */
function series(...ids: number[]): UniqueIds {
  const unique = new UniqueIds();
  for (const id of ids) unique.add(id, DIGEST, DedupMode.replace, 1, unique.findUnleased(DIGEST));
  return unique;
}

test('a digest that differs in any one byte finds no message', (t) => {
  const unique = series(1);
  t.is(unique.find(DIGEST, DedupMode.replace), 1);
  for (let at = 0; at < 16; at += 1) {
    const other = Uint8Array.from(DIGEST, (byte, index) => (index === at ? byte ^ 1 : byte));
    t.is(unique.find(other, DedupMode.replace), undefined, `byte ${at}`);
  }
});

test('the open messages of a digest are listed once and in ascending order', (t) => {
  const earlier = earlierIds(1, 2, 3, 4);
  for (const id of [3, 1, 4, 3]) earlier.open(id);
  t.deepEqual(earlier.findOpen(DIGEST), [1, 3, 4]);
  t.false(earlier.isOpen(2));
});

test('closing a message leaves the others of its digest open', (t) => {
  const earlier = earlierIds(1, 2, 3);
  for (const id of [1, 2, 3]) earlier.open(id);
  earlier.close(2);
  t.deepEqual(earlier.findOpen(DIGEST), [1, 3]);
});

test('a digest finds the earlier message that was added last, also after a snapshot', (t) => {
  const earlier = earlierIds(1, 2);
  t.is(earlier.findLast(DIGEST), 2);
  t.is(restored(earlier, new EarlierIds()).findLast(DIGEST), 2);
});

test('a forgotten message is not open', (t) => {
  const earlier = earlierIds(1);
  earlier.open(1);
  earlier.forget(1);
  t.false(earlier.isOpen(1));
  t.is(earlier.state_bytes, 0);
});

test('forgotten earlier messages leave nothing in the indexes', (t) => {
  const left = entriesLeftBy(() => {
    const earlier = earlierIds(1, 2);
    for (const id of [1, 2]) earlier.open(id);
    for (const id of [1, 2]) earlier.forget(id);
  });
  t.is(left, 0);
});

test('a forgotten series leaves nothing in the indexes', (t) => {
  const left = entriesLeftBy(() => {
    const unique = series(1, 2, 3);
    for (const id of [1, 2, 3]) unique.forget(id);
  });
  t.is(left, 0);
});

test('after a snapshot, a replaced message still names the last of its series', (t) => {
  t.is(restored(series(1, 2, 3), new UniqueIds()).replacementOf(1), 3);
});

test('a command follows 1,000 replacements of a message, and no more', (t) => {
  const queue = new Jobs();
  queue.replica.twin = null;
  const { ids } = queue.send(Array(1_002).fill({ body: 'v', ...replacing() }));
  const [first = 0, second = 0] = ids;
  t.is(dedupIdsOf(queue.partition)?.runningReplacementOf(second), ids.at(-1));
  t.is(dedupIdsOf(queue.partition)?.runningReplacementOf(first), 0);
});

test('a replaced message is counted, and is not kept as an earlier message of its id', (t) => {
  const queue = new Jobs();
  for (const body of ['v1', 'v2', 'v3']) queue.add(body, replacing());
  t.is(eventCountsOf(queue.partition).find(({ name }) => name === 'replaced')?.count, 2);
  t.is(dedupIdsOf(queue.partition)?.earlier.rows.count, 0);
});

test('an earlier message holds its id until its last group has finished it', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  const id = queue.add('running', replacing());
  const leased = queue.receive();
  queue.abort(queue.add('successor', replacing()));
  queue.ack(leased);
  t.is(queue.add('probe', PENDING), id);
  queue.drain(2);
  t.false(dedupIdsOf(queue.partition)?.earlier.isOpen(id));
});

test('an earlier message that is purged while it is delayed is not open', (t) => {
  const queue = new Jobs({ keep_results: true, dedup_window_ms: 0 });
  const id = queue.add('first', { dedup_id: 'd', delay_ms: DAY_MS });
  queue.tick(1);
  queue.add('second', { dedup_id: 'd' });
  t.true(dedupIdsOf(queue.partition)?.earlier.isOpen(id));
  queue.apply('purge', {});
  t.false(dedupIdsOf(queue.partition)?.earlier.isOpen(id));
});

test('at level 4, a second message of an id adds no state that release 0.4.0 cannot read', (t) => {
  const queue = new Jobs({}, undefined, level4Replica());
  queue.add('first', PENDING);
  queue.drain();
  queue.add('second', PENDING);
  t.is(dedupIdsOf(queue.partition)?.earlier.state_bytes, 0);
});

for (const [name, fields] of Object.entries({ with: { retry: { max_attempts: 1 } }, without: {} })) {
  test(`at level 4, a dead letter ${name} retry settings loses its id with its history`, (t) => {
    const queue = new Jobs({}, undefined, level4Replica());
    const id = queue.add('a', { ...PENDING, ...fields });
    queue.nack(queue.receive(), { dead: true });
    queue.tick(2 * DAY_MS);
    queue.redrive();
    t.not(queue.add('probe', PENDING), id);
  });
}
