/** A block of the event loop, as one check of the thread sees it. */
export interface Block {
  /** The time of the last heartbeat. */
  readonly since_ms: number;
  /** The time of the check. */
  readonly now_ms: number;
  /** Whether the event loop is still blocked. */
  lasts(): boolean;
}

/** The thread acts on a lease when this fraction of it has passed, which leaves time for a failover. */
export const USED_FRACTION = 1 / 3;
