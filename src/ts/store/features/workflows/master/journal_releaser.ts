import { sleep } from '../../../../common/time/environment.js';
import type { QueueEntry } from '../../../../protocol/messages.js';
import { BATCH_MESSAGES_MAX } from '../../../../protocol/queues/limits.js';
import { settingsOf } from '../../../../protocol/queues/settings.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import { Absence, type BacklogTools } from '../../../delivery/forwarding/backlog.js';
import { EMPTY, type OldestTimes } from '../../../delivery/oldest_times.js';
import { targetOf } from '../../../host/context.js';
import { BackgroundTasks } from '../../../host/upkeep/background.js';
import type { Partition } from '../../../queue/partition.js';
import { workflowsOf } from '../state/slot.js';
import type { Workflows } from '../state/state.js';

const CHECK_INTERVAL_MS = 10 * 60_000;
/** The interval while a parent waits for a child in the dead-letter queue. */
const CHILD_CHECK_INTERVAL_MS = 10_000;
/** A journal stays this much longer, because the clocks of two stores may differ. */
const MARGIN_MS = 60 * 60_000;

/**
 * A journal stays in its partition while its message is in the dead-letter queue. This class lets go of the journals
 * whose messages moved there before the oldest message that the dead-letter queue still has. It keeps them while a
 * later dead-letter queue has any message, because the times there do not say when a message left this partition.
 * In the same way, it finds the awaited children that the dead-letter queue has finished with.
 */
export class JournalReleaser {
  readonly #tools: BacklogTools;
  readonly #connection: QueueConnection;
  readonly #tasks: BackgroundTasks;
  readonly #checks = new WeakMap<Workflows, { readonly next_ms: number; readonly absence: Absence }>();
  readonly #child_checks = new WeakMap<Workflows, { readonly next_ms: number; readonly absence: Absence }>();

  constructor(tools: BacklogTools, connection: QueueConnection) {
    this.#tools = tools;
    this.#connection = connection;
    this.#tasks = new BackgroundTasks(tools.context, 'cannot free the journals of old dead letters; will retry');
  }

  /** Starts the check of a partition that this replica leads, if it is due. */
  sweep(partition: Partition): void {
    const workflows = workflowsOf(partition);
    if (!workflows || workflows.forwarded_ms <= workflows.released_ms) return;
    const now_ms = this.#tools.context.options.environment.monotonic_ms();
    if (workflows.children.awaited_elsewhere.count > 0) this.#sweepChildren(partition, workflows, now_ms);
    const { next_ms = now_ms, absence = new Absence() } = this.#checks.get(workflows) ?? {};
    if (now_ms < next_ms) return;
    this.#checks.set(workflows, { next_ms: now_ms + CHECK_INTERVAL_MS, absence });
    const key = `${partition.queue.queue_uid}/${partition.index}`;
    this.#tasks.start(key, () => this.#release(partition, workflows, absence));
  }

  #sweepChildren(partition: Partition, workflows: Workflows, now_ms: number): void {
    const { next_ms = now_ms, absence = new Absence() } = this.#child_checks.get(workflows) ?? {};
    if (now_ms < next_ms) return;
    this.#child_checks.set(workflows, { next_ms: now_ms + CHILD_CHECK_INTERVAL_MS, absence });
    const key = `children ${partition.queue.queue_uid}/${partition.index}`;
    this.#tasks.start(key, () => this.#dropChildren(partition, workflows, absence));
  }

  async #release(partition: Partition, workflows: Workflows, absence: Absence): Promise<void> {
    const { context } = this.#tools;
    const { wall_ms } = context.now(context.paxosGroupOf(partition));
    const through_ms = Math.min(wall_ms, await this.#oldest(partition, absence, 'count')) - MARGIN_MS;
    if (through_ms > workflows.released_ms) await context.apply(targetOf(partition), 'release_journals', through_ms);
  }

  async #dropChildren(partition: Partition, { children }: Workflows, absence: Absence): Promise<void> {
    const { context } = this.#tools;
    const { wall_ms } = context.now(context.paxosGroupOf(partition));
    const oldest_ms = await this.#oldest(partition, absence, 'oldest_unfinished_ms');
    // A queue without unfinished messages needs no margin, because no clocks are compared.
    const through_ms = Math.min(wall_ms - 1, oldest_ms - MARGIN_MS);
    const { awaited_elsewhere, stopped } = children;
    for (let id = awaited_elsewhere.first; Number.isFinite(id); ) {
      const ids: number[] = [];
      for (let left = BATCH_MESSAGES_MAX; left > 0 && Number.isFinite(id); left -= 1) {
        if ((stopped.get(id)?.forwarded_ms ?? EMPTY) <= through_ms) ids.push(id);
        id = awaited_elsewhere.firstFrom(id + 1);
      }
      if (ids.length > 0) await context.apply(targetOf(partition), 'drop_children', { ids, through_ms });
      else await sleep(context.options.environment, 0);
    }
  }

  /** One of the oldest times of a partition's dead-letter queue, or 0 if that is unknown. */
  async #oldest({ settings }: Partition, absence: Absence, which: keyof OldestTimes): Promise<number> {
    const name = settings.dead_letter_queue;
    const queue = name === '' ? undefined : await this.#tools.findUnlessDeleted(name);
    if (!absence.isCertain(queue, this.#tools.context.options.environment.monotonic_ms())) return 0;
    return queue === undefined ? EMPTY : this.#oldestInChain(queue, which);
  }

  /** The oldest time of a dead-letter queue, or 0 if one of the dead-letter queues after it has a message. */
  async #oldestInChain(first: QueueEntry, which: keyof OldestTimes): Promise<number> {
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
        const { [which]: time_ms } = await this.#connection.callPartition('GetOldestTime', { queue, index }, {});
        if (queue !== first && time_ms !== EMPTY) return 0;
        oldest_ms = Math.min(oldest_ms, time_ms);
      }
    }
    return oldest_ms;
  }
}
