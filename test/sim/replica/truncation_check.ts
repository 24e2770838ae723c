/**
 * Checks that a log is truncated only after the checkpoint that replaces the data is durable. A power cut would rarely
 * show that mistake: it must come after a whole segment is removed, and before the sync of the checkpoint's record ends.
 */
import { decodeRecord, SLOT_CHECKPOINT, shadowGroupOf } from '../../../src/ts/paxos/checkpoint/format.js';
import type { LogEngine } from '../../../src/ts/wal/engine.js';
import type { World } from './world.js';

/**
 * Makes each truncation of a checkpoint's chunks check the durable record. The entries of a group are truncated in the
 * same call as its chunks.
 */
export function checkTruncations(world: World, replica: number, log: LogEngine): void {
  const truncate = log.truncate.bind(log);
  log.truncate = (truncated, before) => {
    const group = world.checkers.findIndex((_, each) => shadowGroupOf(each) === truncated);
    // The log returns a state record only once it is durable.
    const record = group < 0 ? undefined : log.state(group, SLOT_CHECKPOINT);
    if (record === null || (record !== undefined && decodeRecord(record).first_chunk < before))
      world.violation(`replica ${replica} truncates group ${group} for a checkpoint that is not durable`);
    truncate(truncated, before);
  };
}
