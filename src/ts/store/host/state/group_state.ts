import { SkippedItems } from '../../numbered/dedup/duplicates.js';
import { QueueCursors } from '../../numbered/queue/cursors.js';
import { QueueIndex } from '../../numbered/queue/queue_index.js';
import type { QueueState } from '../../numbered/queue/queue_state.js';
import { QueueLedger } from '../../numbered/reconciliation/queue_ledger.js';
import { Timeline } from '../../shared/timeline.js';
import type { GroupWith } from './feature.js';
import { decodeFeatures, type FeatureStates } from './features.js';

/** Everything that a store keeps for one Paxos group. Restoring a checkpoint replaces the whole object. */
export class GroupState implements GroupWith<FeatureStates> {
  readonly id: number;
  readonly features: FeatureStates;
  /** Duplicate items, which are in the log but were not appended to a queue. */
  readonly skipped: SkippedItems;
  readonly queues: QueueState[] = [];
  /** Cursor of the newest item in any queue of the Paxos group, or 0 if there is none. */
  last_cursor = 0;
  /** One more than the last instance that was applied to this object, and never 0. Not replicated. */
  log_position = 1;
  /** When the retained items were added. Not replicated: each replica builds it from its own log. */
  timeline = new Timeline();

  constructor(id: number, features = decodeFeatures(new Map()), skipped = new SkippedItems()) {
    this.id = id;
    this.features = features;
    this.skipped = skipped;
  }

  /** Adds an empty queue. `trimmed_through` is the cursor after which its retained items will start. */
  addQueue(queue_id: number, trimmed_through = 0): QueueState {
    const index = new QueueIndex(trimmed_through);
    const ledger = new QueueLedger(index, () => this.features.audits.last_instance > 0);
    const cursors = new QueueCursors();
    const queue = { queue_id, group: this.id, index, cursors, ledger, added_items: 0, added_bytes: 0 };
    this.queues.push(queue);
    return queue;
  }

  /** The queues by ascending id, which is their order in a checkpoint. */
  sortedQueues(): QueueState[] {
    return this.queues.toSorted((a, b) => a.queue_id - b.queue_id);
  }
}
