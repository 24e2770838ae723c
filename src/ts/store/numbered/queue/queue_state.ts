import type { QueueLedger } from '../reconciliation/queue_ledger.js';
import type { QueueCursors } from './cursors.js';
import type { QueueIndex } from './queue_index.js';

/** The state of one queue. */
export interface QueueState {
  readonly queue_id: number;
  /** The Paxos group that replicates the queue. */
  readonly group: number;
  readonly index: QueueIndex;
  readonly cursors: QueueCursors;
  /** Digests of the appended and the delivered items, for reconciliation. */
  readonly ledger: QueueLedger;
  /** Totals over the life of the queue, including trimmed items. */
  added_items: number;
  added_bytes: number;
}
