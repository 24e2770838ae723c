import test from 'ava';
import { CommandKind } from '../../src/ts/lock/command.js';
import { LockTable } from '../../src/ts/lock/lock_table.js';
import { decodeSnapshot, encodeSnapshot } from '../../src/ts/lock/snapshot.js';
import { groupOfKey, LockStateMachine } from '../../src/ts/lock/state_machine.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';

const stamp = (time_ms: number) => ({ time_ms, stamped_by: 1 });

function put(table: LockTable, key: string, value: Uint8Array, lease_ms: number, time_ms = table.time_ms): void {
  // With `exact`, a missing key counts as version 0. Without it, a missing key matches any expected version.
  const condition = { expected: null, exact: false };
  table.apply({ kind: CommandKind.set, key, value, lease_ms, ...condition, ...stamp(time_ms) });
}

function tableWithKeys(keys: number): LockTable {
  const table = new LockTable();
  for (let i = 0; i < keys; i += 1) put(table, `key ${i} ü`, Buffer.from([i, 255, 0]), 1_000 + i, 10);
  put(table, 'for ever', Buffer.from('x'.repeat(5_000)), Number.POSITIVE_INFINITY);
  const acquire = { key: 'lock', value: Buffer.from('me'), expected: 0, exact: false, lease_ms: 9_000 };
  table.apply({ kind: CommandKind.acquire, ...acquire, ...stamp(20) });
  return table;
}

test('a table survives a snapshot round trip', async (t) => {
  const table = tableWithKeys(10_000);
  const parts = await encodeSnapshot(table);
  t.true(parts.length > 2, 'the snapshot is encoded in several parts');
  const found = decodeSnapshot(Buffer.concat(parts));
  t.deepEqual([...found.records()], [...table.records()]);
  t.is(found.time_ms, 20);
  t.is(found.counter, 10_002);
  t.is(found.bytes, table.bytes);
  t.is(found.leases, table.leases);
});

test('a snapshot ignores writes made while it is being encoded', async (t) => {
  const table = tableWithKeys(50_000);
  const before = Buffer.concat(await encodeSnapshot(table));
  const encoding = encodeSnapshot(table);
  for (let i = 0; i < 50_000; i += 2) put(table, `key ${i} ü`, Buffer.from('changed'), 5_000);
  table.apply({ kind: CommandKind.time, ...stamp(50_000) });
  while (table.purge(10_000) > 0);
  t.true(Buffer.concat(await encoding).equals(before));
});

test('equal states give equal snapshots, regardless of purging and restoring', async (t) => {
  const original = tableWithKeys(100);
  const restored = decodeSnapshot(Buffer.concat(await encodeSnapshot(original)));
  const purged = tableWithKeys(100);
  for (const table of [original, restored, purged]) {
    table.apply({ kind: CommandKind.time, ...stamp(1_060) });
    if (table === purged) table.purge(1_000);
    // These two keys have expired, but are not necessarily purged.
    put(table, 'key 3 ü', Buffer.from('again'), 10_000, 3_000);
    put(table, 'key 4 ü', Buffer.from('again'), 10_000, 3_000);
    if (table === purged) t.true(table.purge(1_000) > 0);
  }
  const bytes = await Promise.all(
    [original, restored, purged].map(async (table) => Buffer.concat(await encodeSnapshot(table))),
  );
  t.deepEqual(bytes[1], bytes[0]);
  t.deepEqual(bytes[2], bytes[0]);
});

test('distinguishes a damaged snapshot from one of a newer release', async (t) => {
  const bytes = Buffer.concat(await encodeSnapshot(tableWithKeys(3)));
  for (const length of [0, 10, 30, bytes.length - 1]) {
    t.throws(() => decodeSnapshot(bytes.subarray(0, length)), { code: 'LOG_CORRUPT' });
  }
  t.throws(() => decodeSnapshot(Buffer.concat([bytes, Buffer.alloc(1)])), { code: 'LOG_CORRUPT' });
  const newer = Buffer.from(bytes);
  newer.writeUInt16LE(2, 0);
  t.throws(() => decodeSnapshot(newer), { code: 'LOG_FORMAT' });
});

test('versions and time continue from a restored snapshot', async (t) => {
  let now_ms = 0;
  const machine = new LockStateMachine(2, () => now_ms, 7);
  const table = tableWithKeys(5);
  machine.restore(1, Buffer.concat(await encodeSnapshot(table)));
  t.is(machine.table(1).size, 0, 'the old table stays until restored() is called');
  machine.restored(1);
  now_ms += 100;
  t.is(machine.clock(1).now_ms(), 120);
  const set = { key: 'new', value: Buffer.from(''), expected: null, exact: false, lease_ms: 1 };
  t.deepEqual(machine.table(1).apply({ kind: CommandKind.set, ...set, ...stamp(130) }), {
    code: RetCode.OK,
    version: 8,
  });
  t.is(machine.clock(0).now_ms(), 100);
});

test('maps keys to the same Paxos groups as the C++ original', (t) => {
  t.is(groupOfKey('1000-1-1-0', 100), 34);
  t.is(groupOfKey('__scheduler__.__master__', 100), 4);
  t.is(groupOfKey('anything', 1), 0);
});
