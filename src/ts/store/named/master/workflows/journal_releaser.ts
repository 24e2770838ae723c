import type { QueueEntry } from '../../../../protocol/messages.js';
import { settingsOf } from '../../../../protocol/queues/settings.js';
import type { QueueConnection } from '../../../../store_client/queues/connection.js';
import { targetOf } from '../../context.js';
import type { Partition } from '../../replicated/leases/partition.js';
import type { Workflows } from '../../replicated/workflows/state.js';
import { BackgroundTasks } from '../background/background.js';
import { Absence, type BacklogTools } from '../forwarding/backlog.js';

const CHECK_INTERVAL_MS = 10 * 60_000;
/** A journal stays this much longer, because the clocks of two stores may differ. */
const MARGIN_MS = 60 * 60_000;
/** The oldest time of a partition without messages. */
const EMPTY = Number.MAX_SAFE_INTEGER;

/**
 * A journal stays in its partition while its message is in the dead-letter queue. This class lets go of the journals
 * whose messages moved there before the oldest message that the dead-letter queue still has. It keeps them while a
 * later dead-letter queue has any message, because the times there do not say when a message left this partition.
 */
export class JournalReleaser {
  readonly #tools: BacklogTools;
  readonly #connection: QueueConnection;
  readonly #tasks: BackgroundTasks;
  readonly #checks = new WeakMap<Workflows, { readonly next_ms: number; readonly absence: Absence }>();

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
    const { next_ms = now_ms, absence = new Absence() } = this.#checks.get(workflows) ?? {};
    if (now_ms < next_ms) return;
    this.#checks.set(workflows, { next_ms: now_ms + CHECK_INTERVAL_MS, absence });
    const key = `${partition.queue.queue_uid}/${partition.index}`;
    this.#tasks.start(key, () => this.#release(partition, workflows, absence));
  }

  async #release(partition: Partition, workflows: Workflows, absence: Absence): Promise<void> {
    const { context } = this.#tools;
    const name = partition.settings.dead_letter_queue;
    const queue = name === '' ? undefined : await this.#tools.findUnlessDeleted(name);
    if (!absence.isCertain(queue, context.options.environment.monotonic_ms())) return;
    const { wall_ms } = context.now(context.paxosGroupOf(partition));
    const oldest_ms = Math.min(wall_ms, queue === undefined ? EMPTY : await this.#oldestInChain(queue));
    const through_ms = oldest_ms - MARGIN_MS;
    if (through_ms > workflows.released_ms) await context.apply(targetOf(partition), 'release_journals', through_ms);
  }

  /** The oldest time of a dead-letter queue, or 0 if one of the dead-letter queues after it has a message. */
  async #oldestInChain(first: QueueEntry): Promise<number> {
    const chain = [first];
    for (const queue of chain) {
      const name = settingsOf(queue).dead_letter_queue;
      const next =
        name === '' || chain.some((each) => each.name === name) ? undefined : await this.#tools.findUnlessDeleted(name);
      if (next !== undefined) chain.push(next);
    }
    let oldest_ms = EMPTY;
    // Asking along the chain and then back finds a message that moves meanwhile, in either direction.
    for (const queue of [...chain, ...chain.toReversed().slice(1)]) {
      for (const index of queue.partitions.keys()) {
        const { count: time_ms } = await this.#connection.callPartition('GetOldestTime', { queue, index }, {});
        if (queue !== first && time_ms !== EMPTY) return 0;
        oldest_ms = Math.min(oldest_ms, time_ms);
      }
    }
    return oldest_ms;
  }
}

/** When the oldest message of a partition arrived. It is 0 if that is unknown, because some message has a newer time. */
export function oldestTime({ messages, returning, shared, groups }: Partition): number {
  const has_dead = [...groups.values()].some(({ dead }) => dead.count > 0);
  return has_dead || returning.count > 0 || shared?.redriven.count ? 0 : (messages.first?.time_ms ?? EMPTY);
}
