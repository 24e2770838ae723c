/**
 * Measures a lock server's memory per key. A million keys must fit in 1 GiB, together with a checkpoint and the rest of
 * the server.
 */
import test from 'ava';
import { CommandKind, decodeCommand, encodeCommand } from '../../src/ts/lock/command.js';
import { LockTable } from '../../src/ts/lock/lock_table.js';
import { collect } from '../support/collector.js';

const KEYS = 100_000;
/** The memory limit for a 20-byte key with a 20-byte value and a lease. */
const BYTES_MAX = 400;

function usedBytes(): number {
  collect();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

test('a key uses little memory, and releases it when purged', (t) => {
  const table = new LockTable();
  const before = usedBytes();
  for (let i = 0; i < KEYS; i += 1) {
    const text = `${i}`.padStart(20, 'k');
    // With `exact`, a missing key counts as version 0. Without it, a missing key matches any expected version.
    const condition = { expected: null, exact: false, stamped_by: 1, time_ms: 1 };
    const [bytes = new Uint8Array(0)] = encodeCommand({
      kind: CommandKind.set,
      key: text,
      value: Buffer.from(text),
      lease_ms: 60_000 + (i % 1_000),
      ...condition,
    });
    table.apply(decodeCommand(bytes));
  }
  const each = (usedBytes() - before) / KEYS;
  t.log(`${each.toFixed(0)} bytes a key`);
  t.true(each < BYTES_MAX);
  t.is(table.size, KEYS);

  table.apply({ kind: CommandKind.time, stamped_by: 1, time_ms: 120_000 });
  while (table.purge(KEYS) > 0);
  t.is(table.size, 0);
  t.true((usedBytes() - before) / KEYS < BYTES_MAX / 10);
});
