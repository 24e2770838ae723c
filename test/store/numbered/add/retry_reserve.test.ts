/**
 * `RetryReserve` sets aside some space on a full disk for retries and dead letters, so that consumers can keep draining
 * the queues.
 */
import test from 'ava';
import {
  RESTART_RESERVE_BYTES,
  RETRY_RESERVE_BYTES,
  RetryReserve,
} from '../../../../src/ts/store/numbered/add/retry_reserve.js';
import type { LogStats } from '../../../../src/ts/wal/engine.js';

/** A log of two Paxos groups whose counters the test sets. */
class Disk {
  low_on_space: boolean;
  appended_bytes = 1_000;
  readonly reserve: RetryReserve;

  constructor(is_full: boolean) {
    this.low_on_space = is_full;
    this.reserve = new RetryReserve({ log: this, groups: 2, hasSpace: () => !this.low_on_space });
  }

  stats(): LogStats {
    const { appended_bytes } = this;
    const unused = {
      segments: 0,
      disk_bytes: 0,
      live_bytes: 0,
      appended_records: 0,
      appended_states: 0,
      written_bytes: 0,
      syncs: 0,
    };
    return { appended_bytes, rewritten_bytes: 0, index_bytes: 0, ...unused };
  }

  fill(): void {
    this.low_on_space = true;
    this.reserve.watch();
  }
}

test('a disk with space admits retries of any size', (t) => {
  t.true(new Disk(false).reserve.admit(0, 10 * RETRY_RESERVE_BYTES));
});

test('all Paxos groups share one reserve, and proposals in flight count', (t) => {
  const disk = new Disk(false);
  disk.fill();
  t.true(disk.reserve.admit(0, RETRY_RESERVE_BYTES - 10));
  t.false(disk.reserve.admit(1, 11));
  t.true(disk.reserve.admit(1, 10));
});

test('log writes that this replica did not propose use up the reserve too', (t) => {
  const disk = new Disk(false);
  disk.fill();
  disk.appended_bytes += RETRY_RESERVE_BYTES;
  t.false(disk.reserve.admit(0, 1));
});

test('the reserve is renewed for all groups when an Add sees free space, however briefly', (t) => {
  const disk = new Disk(false);
  disk.fill();
  disk.appended_bytes += RETRY_RESERVE_BYTES;
  disk.low_on_space = false;
  t.true(disk.reserve.hasSpace(0));
  disk.fill();
  t.true(disk.reserve.admit(1, RETRY_RESERVE_BYTES));
});

test('the reserve is renewed when the log has started a new segment between two checks', (t) => {
  const disk = new Disk(false);
  disk.fill();
  disk.appended_bytes += 2 * RETRY_RESERVE_BYTES;
  disk.reserve.watch();
  t.true(disk.reserve.admit(0, RETRY_RESERVE_BYTES));
});

test('a store that starts on a full disk has a small reserve', (t) => {
  const { reserve } = new Disk(true);
  t.true(reserve.admit(0, RESTART_RESERVE_BYTES));
  t.false(reserve.admit(0, 1));
});
