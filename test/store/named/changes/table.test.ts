/** The table of change records: what it keeps, what it forgets, and how it takes the records of a moved partition. */
import test from 'ava';
import type { ChangeRecord } from '../../../../src/ts/protocol/messages.js';
import { CHANGE_RECORDS_MAX, ChangeRecords } from '../../../../src/ts/store/host/changes/records.js';
import { like } from '../../../support/like.js';

/** A record whose key follows from its time. */
function recordAt(time_ms: number): ChangeRecord {
  const key = Buffer.from(String(time_ms).padStart(16));
  return { key, time_ms, count: 3, reason: '', detail: '', before: 0, field: '', left_out: 0, next: 0 };
}

function recordsAt(...times_ms: number[]): ChangeRecords {
  const records = new ChangeRecords();
  for (const time_ms of times_ms) records.add(recordAt(time_ms));
  return records;
}

function bytesOf(records: ChangeRecords): Buffer {
  return Buffer.concat(records.encode());
}

test('a repeated operation gets the count of its first run', (t) => {
  const records = new ChangeRecords();
  t.deepEqual(
    [7, 8].map((count) => records.applyOnce(recordAt(1), () => count)),
    [7, 7],
  );
});

test('beyond its limit, the table forgets its oldest record and remembers the time of that record', (t) => {
  const records = recordsAt(...Array.from({ length: CHANGE_RECORDS_MAX }, (_, at) => 1 + at));
  like(t, records, { count: CHANGE_RECORDS_MAX, forgotten_ms: 0 });
  records.add(recordAt(CHANGE_RECORDS_MAX + 1));
  like(t, records, { count: CHANGE_RECORDS_MAX, forgotten_ms: 1 });
  t.is(records.find(recordAt(1).key), undefined);
});

test('a merge orders the records by time, so that the oldest are forgotten first', (t) => {
  const records = recordsAt(2, 4);
  records.merge(recordsAt(1, 3));
  t.deepEqual(bytesOf(records), bytesOf(recordsAt(1, 2, 3, 4)));
});

test('a merge of no records changes nothing', (t) => {
  const records = recordsAt(4, 2);
  records.merge(new ChangeRecords());
  t.deepEqual(bytesOf(records), bytesOf(recordsAt(4, 2)));
});
