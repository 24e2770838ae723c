/** Ends the backoffs that `advanceTime` has passed. They run on the clock of the leases, which must not jump. */

import { PhxError } from '../../../../errors.js';
import type { PendingWait } from '../../../../protocol/messages.js';
import { type QueueContext, targetOf } from '../../../host/context.js';
import { isRoutine } from '../../../host/upkeep/background.js';
import type { Partition } from '../../../queue/partition.js';
import { isInBackoff } from '../../reschedule/state/pending_waits.js';

/** The waits that one command ends. */
const WAITS_PER_COMMAND = 256;

/** Adds up the jumps of the time that each backoff has seen. */
export class BackoffSkipper {
  readonly #context: QueueContext;
  /** By partition, and then by group, message and due time. */
  readonly #skipped_ms = new WeakMap<Partition, ReadonlyMap<string, number>>();

  constructor(context: QueueContext) {
    this.#context = context;
  }

  /** Notes a jump in a partition that this replica leads. */
  async skip(partition: Partition, jump_ms: number): Promise<void> {
    const passed = this.#findPassed(partition, jump_ms);
    try {
      while (passed.length > 0) {
        await this.#context.apply(targetOf(partition), 'reschedule', { waits: passed.splice(0, WAITS_PER_COMMAND) });
      }
    } catch (error) {
      if (!(error instanceof PhxError && isRoutine(error))) throw error;
    }
  }

  #findPassed(partition: Partition, jump_ms: number): PendingWait[] {
    const { clock_ms } = this.#context.now(this.#context.paxosGroupOf(partition));
    const earlier = this.#skipped_ms.get(partition);
    const pending = new Map<string, number>();
    const passed: PendingWait[] = [];
    for (const [group_id, group] of partition.groups) {
      for (const delivery of group.unsettledFrom(0)) {
        if (!isInBackoff(delivery)) continue;
        const { id, due_ms } = delivery;
        const name = `${group_id} ${id} ${due_ms}`;
        const skipped_ms = jump_ms + (earlier?.get(name) ?? 0);
        if (clock_ms + skipped_ms >= due_ms) passed.push({ group_id, id, due_ms });
        else pending.set(name, skipped_ms);
      }
    }
    this.#skipped_ms.set(partition, pending);
    return passed;
  }
}
