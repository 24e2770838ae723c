import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import { decode, encode } from '../../../../src/ts/protocol/messages.js';
import { type ReadRequest, type ReadResult, readQueue } from '../../../../src/ts/store/numbered/get/read_queue.js';
import { QueueIndex } from '../../../../src/ts/store/numbered/queue/queue_index.js';
import { CallbackWork } from '../../../support/callback_work.js';
import { fc } from '../../../support/seeded.js';
import { testItem } from '../../requests.js';

/** Builds a queue whose n-th Paxos value holds `sizes[n]` items. Each item's text contains its cursor. */
function queueOf(
  sizes: readonly number[],
  buffer_bytes_min = 0,
): {
  index: QueueIndex;
  value: (instance: number) => Uint8Array;
  items: number;
} {
  const index = new QueueIndex();
  const values: Uint8Array[] = [];
  let cursor = 0;
  for (const [instance, size] of sizes.entries()) {
    let offset = 3;
    const parts: Uint8Array[] = [new Uint8Array(offset)];
    for (let i = 0; i < size; i += 1) {
      cursor += 1;
      const item = encode(
        'QItem',
        testItem(`item ${cursor}`.padEnd(buffer_bytes_min), { consumer_group_ids: BigInt(cursor % 3) }),
      );
      index.append(cursor, instance, offset, item.length);
      parts.push(item);
      offset += item.length;
    }
    values.push(Buffer.concat(parts));
  }
  return { index, items: cursor, value: (instance) => values[instance] ?? new Uint8Array(0) };
}

function cursorsIn({ frames }: ReadResult): number[] {
  return decode('GetResponse', Buffer.concat(frames)).items.map(({ cursor_id }) => Number(cursor_id));
}

function request(changes: Partial<ReadRequest> & Pick<ReadRequest, 'value'>): ReadRequest {
  return {
    start: { prev: 0, next: 0 },
    items_max: 1_000_000,
    bytes_max: 1_000_000_000,
    cutoff: null,
    wants: () => true,
    expired: () => false,
    is_reconciled: true,
    ...changes,
  };
}

test('successive reads return every matching item once, in order and within the limit', async (t) => {
  const sizes = fc.array(fc.nat(40), { maxLength: 60 });
  await fc.assert(
    fc.asyncProperty(sizes, fc.integer({ min: 1, max: 50 }), fc.boolean(), async (queue_sizes, items_max, slow) => {
      const { index, value, items } = queueOf(queue_sizes);
      const cursors: number[] = [];
      let next = 0;
      for (;;) {
        const read = await readQueue(
          index,
          request({
            start: { prev: 0, next },
            items_max,
            wants: (item) => item.consumer_group_ids !== 0n,
            value: slow ? async (instance) => value(instance) : value,
          }),
        );
        t.true(read.items <= items_max);
        cursors.push(...cursorsIn(read));
        if (read.end.next === next) break;
        next = read.end.next;
      }
      const wanted = Array.from({ length: items }, (_, i) => i + 1).filter((cursor) => cursor % 3 !== 0);
      t.deepEqual(cursors, wanted);
    }),
    { numRuns: 50 },
  );
});

test('reads a value once, however many of its items are delivered', async (t) => {
  const { index, value } = queueOf([1_000, 300]);
  const reads: number[] = [];
  const read = await readQueue(
    index,
    request({
      value: async (instance) => {
        reads.push(instance);
        return value(instance);
      },
    }),
  );
  t.is(read.items, 1_300);
  t.is(cursorsIn(read).length, 1_300);
  t.deepEqual(reads, [0, 1]);
});

test('does not deliver acknowledged items, even if next is lower than prev', async (t) => {
  const { index, value } = queueOf([5]);
  const read = await readQueue(index, request({ value, start: { prev: 3, next: 1 } }));
  t.deepEqual(cursorsIn(read), [4, 5]);
});

test('loads at most 16 values at a time', async (t) => {
  const { index, value } = queueOf(new Array<number>(40).fill(1));
  let [in_flight, max_in_flight] = [0, 0];
  const slow = async (instance: number): Promise<Uint8Array> => {
    in_flight += 1;
    max_in_flight = Math.max(max_in_flight, in_flight);
    await nextTurn();
    in_flight -= 1;
    return value(instance);
  };
  const read = await readQueue(index, request({ value: slow }));
  t.deepEqual(
    cursorsIn(read),
    Array.from({ length: 40 }, (_, i) => i + 1),
  );
  t.is(max_in_flight, 16);
});

test('concurrent reads do not interfere with each other', async (t) => {
  const { index, value } = queueOf([5, 700, 3, 900, 1, 2]);
  const slow = async (instance: number): Promise<Uint8Array> => {
    await nextTurn();
    return value(instance);
  };
  const starts = Array.from({ length: 30 }, (_, i) => 50 * i);
  const reads = starts.map((next) => readQueue(index, request({ value: slow, start: { prev: 0, next } })));
  for (const [i, read] of (await Promise.all(reads)).entries()) {
    const first = (starts[i] ?? 0) + 1;
    t.deepEqual(
      cursorsIn(read),
      Array.from({ length: 1_612 - first }, (_, at) => first + at),
    );
  }
});

/** Runs `gets` concurrent reads of a whole queue, and returns the most items scanned in one event-loop callback. */
async function maxItemsPerCallback({ index, value, items }: ReturnType<typeof queueOf>, gets: number): Promise<number> {
  const work = new CallbackWork();
  const wants = (): boolean => {
    work.add(1);
    return false;
  };
  const reads = await Promise.all(Array.from({ length: gets }, () => readQueue(index, request({ value, wants }))));
  return reads.every(({ skipped_items }) => skipped_items === items) ? work.max_per_callback : Number.NaN;
}

test.serial('one event-loop callback scans at most 1,024 items, however many Gets run', async (t) => {
  t.is(await maxItemsPerCallback(queueOf(new Array<number>(200).fill(64)), 1), 1_024);
  t.is(await maxItemsPerCallback(queueOf([1_000]), 10), 1_000);
});

test.serial('one event-loop callback scans fewer items if they are large', async (t) => {
  t.is(await maxItemsPerCallback(queueOf([40], 64 * 1_024), 2), 8);
});

test('rejects if a value cannot be read', async (t) => {
  const { index } = queueOf([1]);
  const value = (): Promise<Uint8Array> => Promise.reject(new Error('disk'));
  await t.throwsAsync(readQueue(index, request({ value })), { message: 'disk' });
});
