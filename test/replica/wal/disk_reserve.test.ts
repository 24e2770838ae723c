import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { DiskReserve } from '../../../src/ts/replica/wal/disk_reserve.js';
import { SEGMENT_BYTES_DEFAULT as SEGMENT } from '../../../src/ts/wal/format/format.js';
import { fakeLog } from '../../paxos/storage/fake_log.js';
import { like } from '../../support/like.js';

const MIB = 1024 * 1024;

/** A disk with a log of one segment and a spare. */
class Disk {
  low_on_space = false;
  tail_bytes = SEGMENT;
  free_bytes: number;
  /** Space that the file system reports as free, but that a quota withholds. */
  withheld_bytes = 0;
  now_ms = 0;
  readonly file = {
    bytes: 0,
    grow: async (bytes: number) => {
      if (bytes - this.file.bytes > this.free_bytes) throw Object.assign(new Error('full'), { code: 'ENOSPC' });
      await this.file.shrink(bytes);
    },
    shrink: async (bytes: number) => {
      this.free_bytes += this.file.bytes - bytes;
      this.file.bytes = bytes;
    },
  };
  reserve: DiskReserve;

  constructor(free_segments: number) {
    this.free_bytes = free_segments * (SEGMENT + MIB);
    this.reserve = this.open();
  }

  get held_segments(): number {
    return Math.floor(this.file.bytes / SEGMENT);
  }

  open(): DiskReserve {
    const freeBytes = () => this.free_bytes + this.withheld_bytes;
    return new DiskReserve({
      engine: this,
      file: this.file,
      freeBytes,
      now_ms: () => this.now_ms,
      logger: SILENT_LOGGER,
    });
  }

  stats() {
    return { ...fakeLog().log.stats(), segments: 1, disk_bytes: (this.low_on_space ? 1 : 2) * SEGMENT };
  }

  async keep(segments: number): Promise<void> {
    this.reserve.keep(segments * SEGMENT);
    await nextTurn();
  }
}

test('the reserve file holds what the spare does not, and follows the wanted size', async (t) => {
  const disk = new Disk(10);
  for (const wanted of [1, 4, 2, 1]) {
    await disk.keep(wanted);
    t.is(disk.held_segments, wanted - 1);
    t.false(disk.reserve.is_short);
  }
});

test('a disk without space for the reserve is short until the reserve is smaller', async (t) => {
  const disk = new Disk(2);
  await disk.keep(4);
  like(t, disk, { held_segments: 2, reserve: { is_short: true, room_bytes: 4 * SEGMENT } });
  await disk.keep(3);
  t.false(disk.reserve.is_short);
});

test('releases one segment when another program has filled the disk and the log needs one', async (t) => {
  const disk = new Disk(10);
  await disk.keep(4);
  disk.free_bytes = 0;
  await disk.keep(4);
  like(t, disk, { held_segments: 3, reserve: { is_short: false } });
  disk.low_on_space = true;
  for (let checks = 0; checks < 3; checks += 1) await disk.keep(4);
  like(t, disk, { held_segments: 2, reserve: { is_short: true } });
  t.true(disk.free_bytes > SEGMENT);
});

test('releases a segment under a quota, although the file system reports free space', async (t) => {
  const disk = new Disk(3);
  disk.withheld_bytes = 100 * SEGMENT;
  await disk.keep(4);
  disk.low_on_space = true;
  await disk.keep(4);
  disk.now_ms += 3_000;
  await disk.keep(4);
  t.is(disk.held_segments, 2);
});

test('a reserve file that a quota stops makes the disk short', async (t) => {
  const disk = new Disk(1);
  disk.withheld_bytes = 100 * SEGMENT;
  await disk.keep(4);
  await disk.keep(4);
  t.true(disk.reserve.is_short);
  disk.free_bytes += 100 * SEGMENT;
  disk.now_ms += 5_000;
  await disk.keep(4);
  await disk.keep(4);
  like(t, disk, { held_segments: 3, reserve: { is_short: false } });
});

test('a checkpoint gets its space from the reserve file, but never the last of the room', async (t) => {
  const disk = new Disk(3);
  await disk.keep(4);
  t.is(disk.reserve.reserveSpace(5 * SEGMENT - MIB), null);
  t.is(disk.held_segments, 3);
  const reservation = disk.reserve.reserveSpace(2 * SEGMENT);
  await nextTurn();
  t.is(disk.held_segments, 1);
  reservation?.release();
  disk.now_ms += 1_000;
  await disk.keep(4);
  t.is(disk.held_segments, 3);
});

test('a restart keeps the reserve file until the size of the state is known', async (t) => {
  const disk = new Disk(3);
  await disk.keep(4);
  disk.open();
  await nextTurn();
  t.is(disk.held_segments, 3);
});
