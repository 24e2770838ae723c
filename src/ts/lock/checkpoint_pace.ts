/** How often the lock server checks whether a checkpoint is due, in milliseconds. */
export const CHECKPOINT_MS = 10_000;
/** The limit on the average checkpoint write rate. */
const BYTES_PER_S = 4 * 1024 * 1024;

/**
 * Limits the rate at which a lock server writes checkpoints. Each checkpoint holds all keys and values of a Paxos
 * group, so the pause after it grows with its size. A longer pause loses no data: a restarted server replays the
 * commands that were chosen after its last checkpoint.
 */
export class CheckpointPace {
  #next_ms = 0;

  /** Returns true if the next checkpoint may be written. */
  due(now_ms: number): boolean {
    return now_ms >= this.#next_ms;
  }

  /** Records that checkpoints totalling `bytes` were written. */
  record(now_ms: number, bytes: number): void {
    this.#next_ms = now_ms + Math.max(CHECKPOINT_MS / 2, (bytes * 1_000) / BYTES_PER_S);
  }
}
