import { ConditionVariable } from '../waiting.js';

/** What `Isolation` needs to know of a worker. */
export interface Isolated {
  /** Whether the worker has no receive in progress and no unsettled message. */
  readonly is_idle: boolean;
  /** Ends the worker's receive. */
  stopReceiving(): void;
}

/**
 * Pauses all workers of a client while one of them handles a message that may crash the process. A crash then costs no
 * other message an attempt.
 */
export class Isolation {
  /** Notified whenever a worker's state or `owner` changes. */
  readonly changes = new ConditionVariable();
  readonly workers = new Set<Isolated>();
  /** The worker that has a message to isolate. No worker receives while this is set. */
  owner: Isolated | undefined;

  /** Whether all workers but the owner are idle. */
  get are_others_idle(): boolean {
    return [...this.workers].every((worker) => worker === this.owner || worker.is_idle);
  }

  /** Pauses the workers. A worker whose receive has ended this way releases any messages that it still gets. */
  begin(owner: Isolated): void {
    this.owner = owner;
    for (const worker of this.workers) if (worker !== owner) worker.stopReceiving();
  }

  /** Lets the workers continue. */
  end(): void {
    this.owner = undefined;
    this.changes.notify();
  }
}
