/** Compares the collections of a partition with plain arrays under random operations. */
import { deepStrictEqual as equal } from 'node:assert';
import test from 'ava';
import { DIGEST_BYTES, keyHash } from '../../../../../src/ts/store/queue/digests.js';
import { StepBudget } from '../../../../../src/ts/store/queue/step_budget.js';
import { DedupWindow } from '../../../../../src/ts/store/queue/tables/dedup_window.js';
import { DelayedMessages } from '../../../../../src/ts/store/queue/tables/delayed_messages.js';
import { DeliveryState } from '../../../../../src/ts/store/queue/tables/delivery.js';
import { type MessageRef, MessageSum } from '../../../../../src/ts/store/queue/tables/message_ref.js';
import { MessageTable } from '../../../../../src/ts/store/queue/tables/message_table.js';
import { CHUNK_REFS_MAX, RefChunk } from '../../../../../src/ts/store/queue/tables/ref_chunk.js';
import { Unsettled } from '../../../../../src/ts/store/queue/tables/unsettled.js';
import { SectionReader, SectionWriter } from '../../../../../src/ts/store/shared/sections.js';
import { like } from '../../../../support/like.js';
import { fc } from '../../../../support/seeded.js';
import { IS_SOAK } from '../../../../support/tiers.js';

const NEVER = Number.POSITIVE_INFINITY;

/** Asserts that `run` passes for random lists of an operation and its numeric argument. */
function check<Name extends string>(runs: number, names: Name[], run: (steps: [Name, number][]) => void): void {
  const step = fc.tuple(fc.constantFrom(...names), fc.nat(1_000_000));
  fc.assert(fc.property(fc.array(step, { maxLength: 40, size: 'max' }), run), { numRuns: IS_SOAK ? 20 * runs : runs });
}

function variedRef(position: number, time_ms = Math.floor(position / 7)): MessageRef {
  const location = { instance: position, offset: position % 100, length: 1 + (position % 9), checksum: -position };
  return {
    position,
    id: position + ((position * 31) % 50),
    key_hash: 2 ** 53 - position,
    time_ms,
    attempts: 1,
    lane: 0,
    ...location,
  };
}

function sumOf(refs: readonly MessageRef[]): MessageSum {
  const sum = new MessageSum();
  for (const ref of refs) sum.add(ref);
  return sum;
}

/** Takes snapshots, and later checks that their parts have not changed. */
class Snapshots {
  readonly #taken: [parts: Uint8Array[], copy: Buffer][] = [];

  take(collection: { encode(writer: SectionWriter): void }): SectionReader {
    const writer = new SectionWriter(0);
    collection.encode(writer);
    const copy = Buffer.concat(writer.parts());
    this.#taken.push([writer.parts(), copy]);
    return new SectionReader(copy, 'snapshot');
  }

  checkUnchanged(): void {
    for (const [parts, copy] of this.#taken) equal(Buffer.concat(parts).equals(copy), true);
  }
}

test('a message table behaves like an array, and never changes a snapshot that it has written', (t) => {
  const names = ['append', 'fill', 'remove', 'thin', 'trim', 'relocate', 'snapshot', 'restore', 'clear'] as const;
  t.notThrows(() =>
    check(15, [...names, 'append', 'remove', 'snapshot'], (steps) => {
      const snapshots = new Snapshots();
      let table = new MessageTable();
      let model: MessageRef[] = [];
      let end = 2;
      for (const [name, number] of steps) {
        const chosen = model[number % model.length] ?? variedRef(1);
        if (name === 'append' || name === 'fill') {
          for (let left = name === 'fill' ? CHUNK_REFS_MAX - (number % 3) : number % 6; left > 0; left -= 1) {
            table.append(variedRef(end));
            model.push(variedRef(end));
            end += 2;
          }
        } else if (name === 'remove' || name === 'thin') {
          const isRemoved = ({ position }: MessageRef) =>
            name === 'thin' ? (position + 2 * number) % 22 !== 0 : position === chosen.position;
          for (const { position } of model.filter(isRemoved)) table.remove(position);
          table.remove(chosen.position - 1);
          model = model.filter((ref) => !isRemoved(ref));
        } else if (name === 'trim') {
          const position = number % (end + 1);
          table.removeBefore(position);
          model = model.filter((ref) => ref.position >= position);
        } else if (name === 'relocate') {
          const copy = { ...chosen, instance: end + number, offset: number };
          table.relocate(copy);
          model = model.map((ref) => (ref === chosen ? copy : ref));
        } else if (name === 'clear') {
          table.clear();
          model = [];
        } else {
          const reader = snapshots.take(table);
          if (name === 'restore') {
            table = new MessageTable();
            table.indexPositions();
            table.decode(reader);
          }
        }
        const probe = number % (end + 1);
        const from = model.filter(({ position }) => position >= probe);
        equal([table.sum, table.first, table.firstFrom(probe)], [sumOf(model), model[0], from[0]]);
        equal(
          [table.get(probe), table.sumFrom(probe)],
          [from[0]?.position === probe ? from[0] : undefined, sumOf(from)],
        );
        equal(
          table.firstSince(probe / 7),
          model.find(({ time_ms }) => time_ms >= probe / 7),
        );
        equal(
          table.withIds([chosen.id, probe]),
          model.filter(({ id }) => id === chosen.id || id === probe),
        );
        equal(
          table.firstInstance(),
          model.reduce((lowest, { instance }) => Math.min(lowest, instance), NEVER),
        );
        equal(sumOf([...table.olderThan(probe)]), sumOf(model.filter(({ instance }) => instance < probe)));
        equal(sumOf([...table.from(probe)]), sumOf(from));
        const positions = table.positionsFrom(probe);
        equal([positions.count, ...positions.from(0)], [from.length, ...from.map(({ position }) => position)]);
      }
      equal([...table.from(0)], model);
      snapshots.checkUnchanged();
    }),
  );
});

test('a delivery heap yields its deliveries by due time and then by position', (t) => {
  t.notThrows(() =>
    check(100, ['add', 'add', 'add', 'remove'], (steps) => {
      const unsettled = new Unsettled();
      const heap = unsettled.backoff;
      const model: { position: number; due_ms: number; id: number }[] = [];
      const remove = ({ id }: { id: number }) => unsettled.remove(unsettled.get(id) as never);
      for (const [index, [name, number]] of steps.entries()) {
        if (name === 'add') {
          const [ref, due_ms] = [{ ...variedRef(100 - index), id: index + 1 }, number % 8];
          unsettled.add(ref, DeliveryState.BACKOFF, due_ms);
          model.push({ due_ms, ...ref });
        } else for (const each of model.splice(number % model.length, 1)) remove(each);
        model.sort((one, other) => one.due_ms - other.due_ms || one.position - other.position);
        equal([heap.size, heap.first?.position], [model.length, model[0]?.position]);
      }
      for (const each of model) {
        equal(heap.first?.position, each.position);
        remove(each);
      }
    }),
  );
});

test('a dedup window behaves like an array, and never changes a snapshot that it has written', (t) => {
  const digestAt = (number: number) => String(number % 200).padStart(DIGEST_BYTES, '\xff');
  t.notThrows(() =>
    check(40, ['add', 'add', 'expire', 'expire', 'snapshot', 'restore', 'clear'], (steps) => {
      const snapshots = new Snapshots();
      let window = new DedupWindow();
      let model: { digest: string; id: number; time_ms: number }[] = [];
      let id = 0;
      for (const [now_ms, [name, number]] of steps.entries()) {
        const past_ms = now_ms - (number % 7);
        if (name === 'add') {
          for (let left = number % 150; left > 0; left -= 1) {
            id += 1;
            window.add(digestAt(number + left), id, now_ms);
            model.push({ digest: digestAt(number + left), id, time_ms: now_ms });
          }
        } else if (name === 'expire') {
          window.expire(past_ms, new StepBudget(number % 300));
          model = model.filter(({ time_ms }, index) => time_ms > past_ms || index >= number % 300);
        } else if (name === 'clear') {
          window.clear();
          model = [];
        } else {
          const reader = snapshots.take(window);
          if (name === 'restore') {
            window = new DedupWindow();
            window.decode(reader);
          }
        }
        equal([window.count, window.oldest_ms], [model.length, model[0]?.time_ms ?? NEVER]);
        for (const digest of [0, 50, 100, 150].map((step) => digestAt(number + step))) {
          const expected = model.findLast((entry) => entry.digest === digest && entry.time_ms > past_ms);
          equal(window.find(digest, past_ms), expected?.id);
        }
      }
      snapshots.checkUnchanged();
    }),
  );
});

test('delayed messages become due by time and then by position, without the removed ones', (t) => {
  t.notThrows(() =>
    check(100, ['add', 'add', 'add', 'add', 'take', 'remove', 'remove', 'restore', 'clear'], (steps) => {
      const snapshots = new Snapshots();
      let delayed = new DelayedMessages();
      const model: MessageRef[] = [];
      for (const [index, [name, number]] of steps.entries()) {
        const time_ms = number % 10;
        if (name === 'add') {
          delayed.add(variedRef(index + 1, time_ms));
          model.push(variedRef(index + 1, time_ms));
          model.sort((one, other) => one.time_ms - other.time_ms || one.position - other.position);
        } else if (name === 'take') {
          equal(delayed.takeDue(time_ms), (model[0]?.time_ms ?? NEVER) <= time_ms ? model.shift() : undefined);
        } else if (name === 'remove') {
          for (const { position } of model.splice(number % model.length, 1)) delayed.remove(position);
        } else if (name === 'clear') {
          delayed.clear();
          model.length = 0;
        } else {
          const reader = snapshots.take(delayed.table);
          delayed = new DelayedMessages();
          delayed.decode(reader);
        }
        equal([delayed.next_due_ms, delayed.table.sum], [model[0]?.time_ms ?? NEVER, sumOf(model)]);
      }
      for (const ref of model) equal(delayed.takeDue(NEVER), ref);
      snapshots.checkUnchanged();
    }),
  );
});

test('similar keys get different hashes, which are positive safe integers and depend on the nonce', (t) => {
  const hashes = [1, 2, 2 ** 47].flatMap((nonce) =>
    Array.from({ length: 20_000 }, (_, n) => keyHash(`user-${n}`, nonce)),
  );
  t.is(new Set(hashes).size, hashes.length);
  t.true(hashes.every((hash) => Number.isSafeInteger(hash) && hash > 0));
  t.is(keyHash('', 1), 0);
});

test('a search by id reads few references, although the ids do not follow the positions', (t) => {
  const count = 50 * CHUNK_REFS_MAX;
  const idAt = (position: number) => 1 + ((position * 7_919) % count);
  const table = new MessageTable();
  for (let position = 1; position <= count; position += 1) table.append({ ...variedRef(position), id: idAt(position) });
  table.withId(count / 2);
  const { field } = RefChunk.prototype;
  let reads = 0;
  RefChunk.prototype.field = function (index, offset) {
    reads += 1;
    return field.call(this, index, offset);
  };
  try {
    for (let position = 1_000; position <= 100_000; position += 1_000) {
      like(t, table.withId(idAt(position)), [{ position }]);
      t.is(table.firstWithId(idAt(position))?.position, position);
    }
  } finally {
    RefChunk.prototype.field = field;
  }
  t.true(reads / 200 < 3 * CHUNK_REFS_MAX, `each search has read ${reads / 200} fields`);
  table.remove(5);
  t.deepEqual(table.withId(idAt(5)), []);
  table.put({ ...variedRef(5), id: idAt(9_000) });
  like(t, table.withId(idAt(9_000)), [{ position: 5 }, { position: 9_000 }]);
});

test('a table removes a range of several chunks, and finds the last position below another', (t) => {
  const table = new MessageTable();
  const refs = Array.from({ length: 4 * CHUNK_REFS_MAX }, (_, at) => ({
    ...variedRef(at + 1),
    lane: at === 5_000 ? 7 : 0,
  }));
  for (const ref of refs) table.append(ref);
  const end = 3 * CHUNK_REFS_MAX + 10;
  table.removeBetween(10, end);
  const kept = refs.filter(({ position }) => position < 10 || position >= end);
  t.deepEqual([...table.from(0)], kept);
  t.deepEqual(table.sum, sumOf(kept));
  t.is(table.lane_count, 0);
  t.deepEqual(
    [1, end, end + 1, NEVER].map((position) => table.lastBefore(position)),
    [0, 9, end, refs.length],
  );
});
