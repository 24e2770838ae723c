import { sleep } from '../../../../common/environment.js';
import { FairBudget } from '../../../../common/fair_budget.js';
import type { ForwardingTarget, QueueEntry } from '../../../../protocol/messages.js';
import { hasReason, QueueError } from '../../../../protocol/queues/errors.js';
import { BATCH_MESSAGES_MAX, BODY_BYTES_MAX } from '../../../../protocol/queues/limits.js';
import type { QueueConnection } from '../../../../store_client/queues/connection.js';
import { type CommandTarget, type QueueContext, targetOf } from '../../context.js';
import type { RecordReader } from '../../record_reader.js';
import type { TargetSends } from '../../replicated/forwarding/waiting_sends.js';
import type { MessageRef } from '../../replicated/leases/message_ref.js';
import type { MessageTable } from '../../replicated/leases/message_table.js';
import type { Partition } from '../../replicated/leases/partition.js';
import type { Backlog } from '../forwarding/backlog.js';
import { deadLetterBacklog, deadLetterSource } from '../forwarding/dead_letter_backlog.js';
import { waitingSendBacklog } from '../forwarding/waiting_send_backlog.js';
import { BackgroundTasks } from './background.js';

/** Keeps a failed call short, because the work starts again anyway, possibly on another master. */
const CALL_OPTIONS = { timeout_ms: 3_000 };
/** The waiting sends that a replica has in memory while it forwards them, in all and for one target queue. */
const READ_LIMITS = { bytes_max: 64 * BODY_BYTES_MAX, owner_bytes_max: 16 * BODY_BYTES_MAX };
/** The batches that a replica forwards at once, in all and to one target queue. Each counts as one byte. */
const BATCH_LIMITS = { bytes_max: 64, owner_bytes_max: 16 };
/** The first and the longest pause before another attempt to reach a target that has no room. */
const [FULL_PAUSE_MS_MIN, FULL_PAUSE_MS_MAX] = [10, 1_000];
const CACHED_TARGETS_MAX = 10_000;

/** The partitions that have waiting sends for one target partition. They take turns, in the order of the map. */
interface Senders {
  readonly to: ForwardingTarget;
  readonly partitions: Map<number, CommandTarget>;
  /** Why the last attempt failed, or ''. */
  failure: string;
}

/**
 * Moves dead letters to their queue's `dead_letter_queue`, and waiting sends to their targets. It appends them there
 * first, and removes them here afterwards. Each one travels with a sequence number, and a target partition remembers
 * the highest number of each sender for good, so a repetition after a failure stores nothing twice.
 */
export class Forwarder {
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #reader: RecordReader;
  readonly #dead_letter_tasks: BackgroundTasks;
  readonly #send_tasks: BackgroundTasks;
  readonly #reads = new FairBudget<string>(READ_LIMITS);
  /** The targets of waiting sends, by queue id. The partitions of a queue never move. */
  readonly #targets = new Map<number, QueueEntry>();
  /** By `keyOf` the target partition. One task serves each, so a full target is probed once for all its senders. */
  readonly #senders = new Map<string, Senders>();
  readonly #batches = new FairBudget<string>(BATCH_LIMITS);

  constructor(context: QueueContext, connection: QueueConnection, reader: RecordReader) {
    this.#context = context;
    this.#connection = connection;
    this.#reader = reader;
    this.#dead_letter_tasks = new BackgroundTasks(
      context,
      'cannot move dead letters to the dead_letter_queue; will retry',
    );
    this.#send_tasks = new BackgroundTasks(context, 'cannot move waiting sends to their queue; will retry');
  }

  /** Starts moving the dead letters and waiting sends of a partition that this replica leads, if it has any. */
  check(partition: Partition): void {
    if (partition.waiting_sends.count > 0) {
      const from = targetOf(partition);
      for (const to of partition.waiting_sends.targets()) {
        const key = keyOf(to);
        const senders = this.#senders.get(key) ?? { to, partitions: new Map(), failure: '' };
        this.#senders.set(key, senders);
        senders.partitions.set(from.queue_id, from);
        this.#send_tasks.start(key, () => this.#forwardSends(senders));
      }
    }
    if (partition.settings.dead_letter_queue === '') return;
    for (const [group_id, { dead }] of partition.groups) {
      if (dead.count === 0) continue;
      const from = targetOf(partition, group_id);
      this.#dead_letter_tasks.start(deadLetterSource(partition, group_id), () => this.#forwardDeadLetters(from));
    }
  }

  /** Why some waiting sends have not been forwarded, or '' if no attempt has failed on this replica. */
  failureOf(to: TargetSends): string {
    return this.#senders.get(keyOf(to))?.failure ?? '';
  }

  /** Dead letters go to whichever queue has the name of the `dead_letter_queue`. */
  async #forwardDeadLetters(from: Required<CommandTarget>): Promise<void> {
    let target: QueueEntry | undefined;
    // The target stores a batch whole or not at all. Batches start small, so that they fit in whatever space it has.
    let batch_size = 1;
    for (;;) {
      const partition = this.#ledPartition(from);
      const backlog = partition && deadLetterBacklog(this.#context, this.#reader, partition, from.group_id);
      if (backlog === undefined) return;
      if (target?.name === backlog.queue) {
        await this.#forward(backlog, oldestOf(backlog.refs, batch_size), target);
        batch_size = Math.min(2 * batch_size, BATCH_MESSAGES_MAX);
      } else target = await this.#resolve(backlog.queue);
    }
  }

  /** Waiting sends go only to the queue with their id. An application waits for them, so batches start large. */
  async #forwardSends(senders: Senders): Promise<void> {
    const { to, partitions } = senders;
    let batch_size = senders.failure === '' ? BATCH_MESSAGES_MAX : 1;
    let pause_ms = 0;
    for (const [queue_id, from] of partitions) {
      partitions.delete(queue_id);
      if (this.#backlogOf(from, to) === undefined) continue;
      // This moves the partition to the end, where the loop reaches it again.
      partitions.set(queue_id, from);
      try {
        await this.#inTurn(to.queue, async () => {
          const backlog = this.#backlogOf(from, to);
          if (backlog !== undefined) await this.#forwardWithinBudget(backlog, batch_size, to.queue_uid);
        });
        senders.failure = '';
        [batch_size, pause_ms] = [Math.min(2 * batch_size, BATCH_MESSAGES_MAX), 0];
      } catch (error) {
        if (!(error instanceof QueueError)) throw error;
        const { message } = error;
        senders.failure = message;
        // A task that ends with `queue_not_found` would not be logged.
        if (!hasReason(error, 'queue_full', 'overloaded')) throw new QueueError('unavailable', message);
        [batch_size, pause_ms] = [1, Math.min(Math.max(2 * pause_ms, FULL_PAUSE_MS_MIN), FULL_PAUSE_MS_MAX)];
        await sleep(this.#context.options.environment, pause_ms);
      }
    }
    this.#senders.delete(keyOf(to));
  }

  #backlogOf(from: CommandTarget, to: ForwardingTarget): Backlog | undefined {
    const partition = this.#ledPartition(from);
    return partition && waitingSendBacklog(this.#context, this.#reader, partition, to);
  }

  /** Runs the forwarding of one batch once `BATCH_LIMITS` allow it. The target queues take turns. */
  async #inTurn(queue: string, forward: () => Promise<void>): Promise<void> {
    await this.#batches.take(queue, 1);
    await forward().finally(() => this.#batches.release(queue, 1));
  }

  /** Forwards one batch of waiting sends, or only looks up their target if that is not known yet. */
  async #forwardWithinBudget(backlog: Backlog, batch_size: number, queue_uid: number): Promise<void> {
    const { queue } = backlog;
    const target = this.#targets.get(queue_uid);
    if (target === undefined) {
      const found = await this.#resolve(queue);
      if (found.queue_uid !== queue_uid) throw new QueueError('unavailable', `queue "${queue}" has been deleted`);
      if (this.#targets.size === CACHED_TARGETS_MAX) this.#targets.clear();
      this.#targets.set(queue_uid, found);
      return;
    }
    if (!this.#reads.hasRoom(queue)) throw new QueueError('overloaded', 'the node is busy with other waiting sends');
    const batch = oldestOf(backlog.refs, batch_size);
    const bytes = batch.reduce((sum, { length }) => sum + length, 0);
    this.#reads.hold(queue, bytes);
    await this.#forward(backlog, batch, target).finally(() => this.#reads.release(queue, bytes));
  }

  /** Stores the oldest messages of a backlog in their target, and then removes them from the backlog. */
  async #forward(backlog: Backlog, batch: readonly MessageRef[], queue: QueueEntry): Promise<void> {
    for (const [index, request] of await backlog.read(batch, queue)) {
      await this.#connection.callPartition('Send', { queue, index }, request, CALL_OPTIONS);
    }
    await backlog.removeThrough(batch.at(-1)?.position ?? 0);
  }

  #ledPartition(from: CommandTarget): Partition | undefined {
    return this.#context.leads(this.#context.paxosGroupOf(from)) ? this.#context.find(from) : undefined;
  }

  /** Looks up the target. A missing one gives `unavailable`, because `queue_not_found` would not be logged. */
  async #resolve(name: string): Promise<QueueEntry> {
    const { queue } = await this.#connection.callCatalog('GetQueue', { name }, CALL_OPTIONS).catch((error: unknown) => {
      if (hasReason(error, 'queue_not_found')) return { queue: undefined };
      throw error;
    });
    if (queue?.name !== name) throw new QueueError('unavailable', `there is no queue "${name}"`);
    return queue;
  }
}

function keyOf({ queue_uid, partition }: ForwardingTarget): string {
  return `to ${queue_uid}/${partition}`;
}

function oldestOf(refs: MessageTable, count: number): MessageRef[] {
  const batch: MessageRef[] = [];
  let bytes = 0;
  for (const ref of refs.from(0)) {
    bytes += ref.length;
    if (batch.length === count || (batch.length > 0 && bytes > BODY_BYTES_MAX)) break;
    batch.push(ref);
  }
  return batch;
}
