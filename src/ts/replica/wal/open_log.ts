import { join } from 'node:path';
import type { Logger } from '../../common/logger.js';
import type { ReplicaConf } from '../../config/server/server_conf.js';
import { type Identity, logIdentity } from '../../paxos/bootstrap/identity.js';
import { startupCorrectionPolicy } from '../../paxos/repair/entry_repair.js';
import type { LogEngine } from '../../wal/engine.js';
import { openLog } from '../../wal/open.js';
import { LogRepair } from '../../wal/repair/log_repair.js';
import { LOG_FOLDER } from './log_folder.js';

/** A checkpoint lets go of many segments at once, and the log needs as many until the next one. 1 GiB. */
const RETIRED_SEGMENTS_MAX = 32;

/** What opening a log needs from the process around it. */
export interface OpenLogOptions {
  readonly logger: Logger;
  /** Opens the log; tests put a failing one in its place. */
  readonly openLog?: typeof openLog;
}

/** Makes the object that repairs the log in a replica's data folder. */
export function replicaLogRepair({ data_dir }: ReplicaConf, identity: Identity, { logger }: OpenLogOptions): LogRepair {
  return new LogRepair({ folder: join(data_dir, LOG_FOLDER), identity: logIdentity(identity), logger });
}

/** Opens a replica's log, corrects flipped bits if `repair` is for this folder, and logs what was found. Throws LOG_*. */
export async function openReplicaLog(
  { engine, unsafe_no_sync }: ReplicaConf,
  identity: Identity,
  folder: string,
  options: OpenLogOptions,
  repair?: LogRepair,
): Promise<LogEngine> {
  const { logger } = options;
  if (unsafe_no_sync) {
    logger.warn('UnsafeNoSync is set: nothing is synced, a power cut loses what was acknowledged');
  }
  const open = options.openLog ?? openLog;
  const openEngine = (): Promise<LogEngine> =>
    open({
      engine,
      folder,
      identity: logIdentity(identity),
      sync: !unsafe_no_sync,
      retired_max: RETIRED_SEGMENTS_MAX,
    });
  const log = await (repair?.folder === folder
    ? repair.open(openEngine, startupCorrectionPolicy(identity.groups))
    : openEngine());
  const { segments, records, bytes, torn_bytes, corrupt, damaged_marks, elapsed_ms } = log.recovery;
  logger.info(
    `log opened by the ${log.engine} engine in ${Math.round(elapsed_ms)} ms: ` +
      `${records} records, ${bytes} bytes in ${segments} segments`,
  );
  if (torn_bytes > 0) logger.info(`cut ${torn_bytes} bytes of an unfinished write from the end of the log`);
  if (damaged_marks > 0) {
    logger.warn(
      `${damaged_marks} of the two copies of the log's high-water marks were unreadable after a clean stop: written anew; ` +
        'look after the disk if the machine did not crash during the last start',
    );
  }
  for (const { segment, offset, group, instance } of corrupt) {
    const what = group === null ? 'unknown' : `group ${group}, instance ${instance}`;
    logger.error(`damaged record (${what}) at byte ${offset} of segment ${segment}`);
  }
  return log;
}
