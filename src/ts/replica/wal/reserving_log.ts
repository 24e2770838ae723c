import { every } from '../../common/time/periodic.js';
import type { LogEngine, LogRecord } from '../../wal/engine.js';
import { recordBytes } from '../../wal/format/format.js';
import type { DiskReserve } from './disk_reserve.js';

/** The reserve also has to follow a disk that fills while the log's appends wait, as at startup. */
const CHECK_MS = 1_000;

/** Adds a reserve to a log. The resulting log reports a full disk as soon as only the reserve is left. */
export function withReserve(log: LogEngine, reserve: DiskReserve): LogEngine {
  const timer = every(CHECK_MS, () => reserve.check());
  return {
    engine: log.engine,
    recovery: log.recovery,
    reserve,
    get low_on_space() {
      return reserve.is_short || log.low_on_space;
    },
    get tail_bytes() {
      return log.tail_bytes;
    },
    append(records, done, at_once) {
      try {
        log.append(records, done, at_once);
      } catch (error) {
        // The reserve may hold the segment that the log lacks.
        reserve.check();
        throw error;
      }
      reserve.appended(sizeOf(records));
    },
    groups: () => log.groups(),
    bounds: (group) => log.bounds(group),
    has: (group, instance) => log.has(group, instance),
    state: (group, slot) => log.state(group, slot),
    read: (group, instance) => log.read(group, instance),
    readRange: (group, from, through, bytes_max) => log.readRange(group, from, through, bytes_max),
    readPart: (group, instance, offset, bytes) => log.readPart(group, instance, offset, bytes),
    truncate: (group, before) => log.truncate(group, before),
    stats: () => log.stats(),
    settled: () => log.settled(),
    async close() {
      timer.stop();
      await Promise.all([reserve.close(), log.close()]);
    },
  };
}

function sizeOf(records: readonly LogRecord[]): number {
  let total = 0;
  for (const { body } of records) {
    let bytes = 0;
    for (const part of body) bytes += part.length;
    total += recordBytes(bytes);
  }
  return total;
}
