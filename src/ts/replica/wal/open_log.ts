import { join } from 'node:path';
import type { Logger } from '../../common/diagnostics/logger.js';
import { diskSpace } from '../../common/files/disk.js';
import { type Identity, logIdentity } from '../../paxos/bootstrap/identity.js';
import { startupCorrectionPolicy } from '../../paxos/repair/entry_repair.js';
import type { LogEngine } from '../../wal/engine.js';
import { SEGMENT_BYTES_DEFAULT } from '../../wal/format/format.js';
import { openLog } from '../../wal/open.js';
import { LogRepair } from '../../wal/repair/log_repair.js';
import type { ReplicaSettings } from '../settings.js';
import { DiskReserve } from './disk_reserve.js';
import { LOG_FOLDER } from './log_directory.js';
import { RESERVE_FILE, ReserveFile } from './reserve_file.js';
import { withReserve } from './reserving_log.js';

/**
 * The number of freed segment files that the write-ahead log keeps for reuse (1 GiB). A checkpoint frees many segments
 * at once, and the log fills about as many before the next checkpoint.
 */
const RETIRED_SEGMENTS_MAX = 32;
/** On a small disk, those files take at most this fraction, so that a drained disk does not look full. */
const RETIRED_FRACTION_MAX = 1 / 16;

/** The process-level options for opening a log. */
export interface OpenLogOptions {
  readonly logger: Logger;
  /** Opens the write-ahead log. Tests substitute a function that injects failures. */
  readonly openLog?: typeof openLog;
}

/** Creates the `LogRepair` for the log in a replica's data folder. */
export function replicaLogRepair(
  { data_dir }: ReplicaSettings,
  identity: Identity,
  { logger }: OpenLogOptions,
): LogRepair {
  return new LogRepair({ folder: join(data_dir, LOG_FOLDER), identity: logIdentity(identity), logger });
}

/**
 * Opens a replica's write-ahead log and reports the result of its recovery to the logger. If `repair` was created for
 * `folder`, it corrects flipped bits while the log is opened. Throws LOG_*.
 */
export async function openReplicaLog(
  { data_dir, engine, unsafe_no_sync }: ReplicaSettings,
  identity: Identity,
  folder: string,
  options: OpenLogOptions,
  repair?: LogRepair,
): Promise<LogEngine> {
  const { logger } = options;
  if (unsafe_no_sync) {
    logger.warn('UnsafeNoSync is set: nothing is synced, so a power failure loses acknowledged writes');
  }
  const open = options.openLog ?? openLog;
  const disk_segments = (diskSpace(data_dir)?.total_bytes || Number.POSITIVE_INFINITY) / SEGMENT_BYTES_DEFAULT;
  const openEngine = (): Promise<LogEngine> =>
    open({
      engine,
      folder,
      identity: logIdentity(identity),
      sync: !unsafe_no_sync,
      retired_max: Math.min(RETIRED_SEGMENTS_MAX, Math.ceil(disk_segments * RETIRED_FRACTION_MAX)),
    });
  const log = await (repair?.folder === folder
    ? repair.open(openEngine, startupCorrectionPolicy(identity.groups))
    : openEngine());
  const { segments, records, bytes, torn_bytes, corrupt, damaged_marks, elapsed_ms } = log.recovery;
  logger.info({ engine: log.engine, records, bytes, segments, took_ms: Math.round(elapsed_ms) }, 'opened the log');
  if (torn_bytes > 0) logger.info({ bytes: torn_bytes }, 'truncated a torn write at the end of the log');
  if (damaged_marks > 0) {
    logger.warn(
      { copies: damaged_marks },
      "rewrote the log's high-water marks, which were unreadable after a clean shutdown; " +
        'check the disk unless the machine crashed during the last startup',
    );
  }
  for (const { segment, offset, group, instance } of corrupt) {
    logger.error({ segment, offset, group, instance }, 'damaged record in the log');
  }
  const file = new ReserveFile(join(data_dir, RESERVE_FILE));
  const freeBytes = (): number => {
    const space = diskSpace(data_dir);
    // Some network file systems report no sizes. The reserve file then finds the limit by trying.
    return space === null || space.total_bytes === 0 ? Number.MAX_SAFE_INTEGER : space.free_bytes;
  };
  return withReserve(log, new DiskReserve({ engine: log, file, freeBytes, now_ms: () => performance.now(), logger }));
}
