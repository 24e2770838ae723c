import type { QueueConnection } from '../../../../store_client/queues/connection.js';
import { targetOf } from '../../context.js';
import type { Partition } from '../../replicated/leases/partition.js';
import type { Workflows } from '../../replicated/workflows/state.js';
import { BackgroundTasks } from '../background/background.js';
import type { BacklogTools } from '../forwarding/backlog.js';

const CHECK_INTERVAL_MS = 10 * 60_000;
/** A journal stays this much longer, because the clocks of two stores may differ. */
const MARGIN_MS = 60 * 60_000;

/**
 * A journal stays in its partition while its message is in the dead-letter queue. This class lets go of the journals
 * whose messages moved there before the oldest message that the dead-letter queue still has.
 */
export class JournalReleaser {
  readonly #tools: BacklogTools;
  readonly #connection: QueueConnection;
  readonly #tasks: BackgroundTasks;
  readonly #next_ms = new WeakMap<Workflows, number>();

  constructor(tools: BacklogTools, connection: QueueConnection) {
    this.#tools = tools;
    this.#connection = connection;
    this.#tasks = new BackgroundTasks(tools.context, 'cannot free the journals of old dead letters; will retry');
  }

  /** Starts the check of a partition that this replica leads, if it is due. */
  sweep(partition: Partition): void {
    const workflows = partition.control?.workflows;
    if (!workflows || workflows.forwarded_ms <= workflows.released_ms) return;
    const now_ms = this.#tools.context.options.environment.monotonic_ms();
    const next_ms = this.#next_ms.get(workflows);
    if (next_ms !== undefined && now_ms < next_ms) return;
    this.#next_ms.set(workflows, now_ms + CHECK_INTERVAL_MS);
    // The first check waits too, because a catalog that has just been restored may lack the dead-letter queue.
    if (next_ms === undefined) return;
    this.#tasks.start(`${partition.queue.queue_uid}/${partition.index}`, () => this.#release(partition, workflows));
  }

  async #release(partition: Partition, workflows: Workflows): Promise<void> {
    const { context } = this.#tools;
    const name = partition.settings.dead_letter_queue;
    const queue = name === '' ? undefined : await this.#tools.findQueue(name);
    let oldest_ms = context.now(context.paxosGroupOf(partition)).wall_ms;
    for (let index = 0; queue !== undefined && index < queue.partitions.length; index += 1) {
      oldest_ms = Math.min(
        oldest_ms,
        (await this.#connection.callPartition('GetOldestTime', { queue, index }, {})).count,
      );
    }
    const through_ms = oldest_ms - MARGIN_MS;
    if (through_ms > workflows.released_ms) await context.apply(targetOf(partition), 'release_journals', through_ms);
  }
}

/** When the oldest message of a partition arrived. It is 0 if that is unknown, because some message has a newer time. */
export function oldestTime({ messages, returning, shared, groups }: Partition): number {
  const has_dead = [...groups.values()].some(({ dead }) => dead.count > 0);
  return has_dead || returning.count > 0 || shared?.redriven.count
    ? 0
    : (messages.first?.time_ms ?? Number.MAX_SAFE_INTEGER);
}
