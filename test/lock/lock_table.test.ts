/**
 * Tests the lock service's key-value table. A write states the version that it expects the key to have. A write with
 * `expected: null` is "forced": it matches any version.
 */
import test from 'ava';
import { CommandKind } from '../../src/ts/lock/command.js';
import { LockTable, type WriteResult } from '../../src/ts/lock/lock_table.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';

const FOREVER = Number.POSITIVE_INFINITY;

/** Wraps a table with one helper per command. */
class TableTester {
  readonly table = new LockTable();

  set(
    key: string,
    value: string,
    // With `exact`, a missing key counts as version 0. Without it, a missing key matches any expected version.
    more: { expected?: number | null; lease_ms?: number; at?: number; exact?: true } = {},
  ) {
    return this.#put(CommandKind.set, key, value, { expected: null, lease_ms: FOREVER, ...more });
  }

  acquire(key: string, owner: string, expected: number | null, lease_ms: number, at = this.table.time_ms): WriteResult {
    return this.#put(CommandKind.acquire, key, owner, { expected, lease_ms, at });
  }

  delete(key: string, expected: number | null, exact = false): WriteResult {
    const stamp = { time_ms: this.table.time_ms, stamped_by: 1 };
    return this.table.apply({ kind: CommandKind.delete, key, expected, exact, ...stamp });
  }

  time(time_ms: number): void {
    this.table.apply({ kind: CommandKind.time, time_ms, stamped_by: 1 });
  }

  text(key: string): string | undefined {
    return this.table.record(key)?.value;
  }

  #put(
    kind: typeof CommandKind.set | typeof CommandKind.acquire,
    key: string,
    value: string,
    { expected, lease_ms, at, exact }: { expected: number | null; lease_ms: number; at?: number; exact?: true },
  ): WriteResult {
    const stamp = { time_ms: at ?? this.table.time_ms, stamped_by: 1 };
    const put = { key, value: Buffer.from(value), expected, lease_ms, exact: exact === true };
    return this.table.apply({ kind, ...put, ...stamp });
  }
}

const ok = (version: number): WriteResult => ({ code: RetCode.OK, version });
const refused = (code: RetCode): WriteResult => ({ code, version: 0 });

test('a set or delete succeeds only if it states the current version or is forced', (t) => {
  const tester = new TableTester();
  t.deepEqual(tester.set('k', 'a', { expected: 0 }), ok(1));
  t.deepEqual(tester.set('k', 'b', { expected: 0 }), refused(RetCode.VERSION_NOT_EQUAL));
  t.is(tester.text('k'), 'a');
  t.deepEqual(tester.set('k', 'b', { expected: 1 }), ok(2));
  t.deepEqual(tester.set('k', 'c', { expected: null }), ok(3));
  t.deepEqual(tester.delete('k', 2), refused(RetCode.VERSION_NOT_EQUAL));
  t.deepEqual(tester.delete('k', 3), ok(0));
  t.is(tester.text('k'), undefined);
  t.deepEqual(tester.delete('k', 3), ok(0), 'deleting a missing key succeeds');
});

test('a missing key matches any version, as in the C++ original, but only 0 if the comparison is exact', (t) => {
  const tester = new TableTester();
  t.deepEqual(tester.set('k', 'a', { expected: 7 }), ok(1));
  t.deepEqual(tester.delete('k', 1), ok(0));
  t.deepEqual(tester.set('k', 'b', { expected: 1, exact: true }), refused(RetCode.VERSION_NOT_EQUAL));
  t.deepEqual(tester.delete('k', 1, true), refused(RetCode.VERSION_NOT_EQUAL));
  t.deepEqual(tester.set('k', 'b', { expected: 0, exact: true }), ok(3));
});

test('a lease of 0 deletes the key, and an infinite lease never expires', (t) => {
  const tester = new TableTester();
  tester.set('k', 'a');
  tester.time(Number.MAX_SAFE_INTEGER);
  t.is(tester.text('k'), 'a');
  t.deepEqual(tester.set('k', 'b', { lease_ms: 0, expected: 9 }), refused(RetCode.VERSION_NOT_EQUAL));
  t.deepEqual(tester.set('k', 'b', { lease_ms: 0 }), ok(0));
  t.is(tester.text('k'), undefined);
});

test('a record counts as missing from the millisecond at which it expires', (t) => {
  const tester = new TableTester();
  tester.set('k', 'a', { lease_ms: 100, at: 1_000 });
  tester.time(1_099);
  t.is(tester.text('k'), 'a');
  t.deepEqual(tester.set('k', 'b', { expected: 0 }), refused(RetCode.VERSION_NOT_EQUAL));
  tester.time(1_100);
  t.is(tester.text('k'), undefined);
  t.deepEqual(tester.set('k', 'b', { expected: 0, exact: true }), ok(2));
});

test('the time stamp of a write can itself expire the previous lease', (t) => {
  const tester = new TableTester();
  tester.acquire('k', 'a', 0, 100, 0);
  t.deepEqual(tester.acquire('k', 'b', 0, 100, 100), ok(2));
  t.is(tester.text('k'), 'b');
});

test('another client cannot take a held lock, even with the right version', (t) => {
  const tester = new TableTester();
  t.deepEqual(tester.acquire('k', 'a', 0, 100, 0), ok(1));
  t.deepEqual(tester.acquire('k', 'b', 0, 100, 50), refused(RetCode.VERSION_NOT_EQUAL));
  t.deepEqual(tester.acquire('k', 'b', 1, 100, 99), refused(RetCode.ACQUIRE_LOCK_FAIL));
  t.deepEqual(
    tester.acquire('k', 'b', 1, 0, 99),
    refused(RetCode.ACQUIRE_LOCK_FAIL),
    'another client cannot release it',
  );
  t.deepEqual(tester.acquire('k', 'a', 1, 100, 99), ok(2), 'its holder renews it');
  t.deepEqual(tester.acquire('k', 'b', 2, 100, 198), refused(RetCode.ACQUIRE_LOCK_FAIL));
  t.deepEqual(tester.acquire('k', 'b', 2, 100, 199), ok(3));
  t.deepEqual(tester.acquire('k', 'a', 2, 0, 200), refused(RetCode.VERSION_NOT_EQUAL), 'a late release');
  t.deepEqual(tester.acquire('k', 'b', 3, 0, 200), ok(0));
  t.deepEqual(tester.acquire('k', 'a', 3, 100, 200), ok(5), 'the release used up version 4');
});

test('an acquisition cannot be forced, and a set cannot change the holder of a lock', (t) => {
  const tester = new TableTester();
  t.deepEqual(tester.acquire('k', 'a', null, 100), ok(1), 'a missing key is acquired with any version');
  t.deepEqual(tester.acquire('k', 'a', null, 100), refused(RetCode.VERSION_NOT_EQUAL));
  t.deepEqual(tester.set('k', 'b'), refused(RetCode.ACQUIRE_LOCK_FAIL));
  t.deepEqual(tester.set('k', 'a'), ok(2));
  t.deepEqual(tester.set('k', 'b'), refused(RetCode.ACQUIRE_LOCK_FAIL), 'it is still a lock');
  t.deepEqual(tester.delete('k', null), ok(0), 'a lock is broken by deleting it');
});

test('writes and deletions advance the version, and refusals do not', (t) => {
  const tester = new TableTester();
  const versions: number[] = [];
  for (let i = 0; i < 5; i += 1) {
    versions.push(tester.set('k', 'a').version, tester.set('other', 'a').version);
    tester.set('k', 'b', { expected: 0 });
    tester.delete('k', null);
  }
  t.deepEqual(versions, [1, 2, 4, 5, 7, 8, 10, 11, 13, 14]);
});

test('incremental purging removes only expired records and changes no result', (t) => {
  const tester = new TableTester();
  for (let i = 0; i < 1_000; i += 1) tester.set(`k${i}`, 'a', { lease_ms: 1_000 + i });
  tester.set('k0', 'b', { lease_ms: 100_000 });
  tester.set('k1', 'b');
  tester.time(1_500);
  t.is(tester.table.size, 1_000);
  const alive = [...tester.table.records()].map(({ key }) => key);
  let purged = 0;
  for (let step = tester.table.purge(100); step > 0; step = tester.table.purge(100)) {
    t.true(step <= 100);
    purged += step;
  }
  t.true(purged > 0);
  t.deepEqual(
    [...tester.table.records()].map(({ key }) => key),
    alive,
  );
  tester.time(50_000);
  while (tester.table.purge(1_000) > 0);
  t.is(tester.table.size, 2);
  t.is(tester.table.leases, 1);
  tester.delete('k0', null);
  tester.delete('k1', null);
  t.is(tester.table.bytes, 0);
});
