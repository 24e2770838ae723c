/** How often the lock server checks whether a checkpoint is due, in milliseconds. */
export const CHECKPOINT_MS = 10_000;
/** The limit on the average checkpoint write rate. */
const BYTES_PER_S = 4 * 1024 * 1024;

/**
 * Limits the checkpoint write rate. Each checkpoint holds all records, so a larger state gets fewer checkpoints. A
 * restart replays the commands that were chosen since the last one.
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
