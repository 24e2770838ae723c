import { ThrottledLogger } from '../../../common/diagnostics/throttled_logger.js';
import { FairBudget } from '../../../common/throttling/fair_budget.js';
import { sleep } from '../../../common/time/environment.js';
import { PhxError } from '../../../errors.js';
import type { ForwardingTarget, QueueEntry } from '../../../protocol/messages.js';
import { hasReason, QueueError } from '../../../protocol/queues/errors.js';
import { BODY_BYTES_MAX } from '../../../protocol/queues/limits.js';
import { RetCode } from '../../../protocol/ret_code.js';
import { refusal } from '../../../replica/leadership/mastership.js';
import { readQueueEntry } from '../../../store_client/queues/catalog/catalog_outage.js';
import type { QueueConnection } from '../../../store_client/queues/connection/connection.js';
import { waitingSendsOf } from '../../features/forwarding/state/waiting_sends.js';
import { returnBacklog } from '../../features/returns/master/return_backlog.js';
import { returningOf } from '../../features/returns/state/returning.js';
import { noticeBacklog } from '../../features/workflows/master/notice_backlog.js';
import { workflowsOf } from '../../features/workflows/state/slot.js';
import { type QueueContext, RefusalError } from '../../host/context.js';
import type { RecordReader } from '../../host/record_reader.js';
import { isRoutine, RETRY_PAUSE_MS } from '../../host/upkeep/background.js';
import type { Partition } from '../../queue/partition.js';
import { hasLettersToMove } from '../../queue/tables/staying_letters.js';
import { type Backlog, type BacklogTools, firstRefs, partitionKey } from './backlog.js';
import { deadLetterBacklog } from './dead_letter_backlog.js';
import { waitingSendBacklog } from './waiting_send_backlog.js';

/** Keeps a failed call short, because the work starts again anyway, possibly on another master. */
const CALL_OPTIONS = { timeout_ms: 3_000 };
/** The memory that each batch reserves. A batch is larger only if its single message is. */
const BATCH_BYTES = BODY_BYTES_MAX;
/** The memory of the batches that a replica forwards at once, in all and for one queue. */
const MEMORY_LIMITS = { bytes_max: 64 * BATCH_BYTES, owner_bytes_max: 16 * BATCH_BYTES };
/** The first pause before another attempt to reach a target that has no room, and the longest pause. */
const [FULL_PAUSE_MS_MIN, PAUSE_MS_MAX] = [10, 1_000];
const CACHED_QUEUES_MAX = 10_000;

/** How a task continues after its last attempt. */
interface Pace {
  readonly batch_size: number;
  readonly pause_ms: number;
  /** Why the last attempt failed, or ''. */
  readonly failure: string;
}

/** The backlogs that wait for the same target. They take turns, in the order of the set. */
interface Task {
  readonly backlogs: Set<Backlog>;
  pace: Pace;
}

/**
 * Moves dead letters, waiting sends and redriven messages to other partitions. It appends them there first, and removes
 * them here afterwards. Each one travels with a sequence number, and a target partition remembers the highest number of
 * each sender for good, so a repetition after a failure stores nothing twice.
 */
export class Forwarder {
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly tools: BacklogTools;
  readonly #warnings: ThrottledLogger;
  readonly #memory = new FairBudget<string>(MEMORY_LIMITS);
  /** By queue id. The connection follows the partitions that move. */
  readonly #queues = new Map<number, QueueEntry>();
  /**
   * The running tasks. One serves each target partition, so a full target is probed once for all its senders. A backlog
   * with several targets has a task of its own, and joins the task of a target while that target refuses it.
   */
  readonly #tasks = new Map<string, Task>();
  /** The ids of the backlogs that are in a task. */
  readonly #active = new Set<string>();

  constructor(context: QueueContext, connection: QueueConnection, reader: RecordReader) {
    this.#context = context;
    this.#connection = connection;
    this.tools = {
      context,
      reader,
      findQueue: this.#findQueue.bind(this),
      findUnlessDeleted: this.#findUnlessDeleted.bind(this),
      knownQueue: this.#knownQueue.bind(this),
    };
    this.#warnings = new ThrottledLogger(context.options.logger);
  }

  /** Starts moving the dead letters, waiting sends and notices of a partition that this replica leads, if it has any. */
  check(partition: Partition): void {
    if (waitingSendsOf(partition).count > 0) {
      for (const to of waitingSendsOf(partition).targets()) this.#start(waitingSendBacklog(this.tools, partition, to));
    }
    for (const to of workflowsOf(partition)?.children.senders.values() ?? []) {
      if (to.notices.refs.count > 0) this.#start(noticeBacklog(this.tools, partition, to));
    }
    if (partition.settings.dead_letter_queue === '') return;
    for (const [group_id, group] of partition.groups) {
      if (hasLettersToMove(group)) this.#start(deadLetterBacklog(this.tools, partition, group_id));
    }
  }

  /** Like `check`, and also continues a redrive whose request has failed, or whose master has changed. */
  sweep(partition: Partition): void {
    if (returningOf(partition).refs.count > 0) this.#start(returnBacklog(this.tools, partition));
    this.check(partition);
  }

  /**
   * Sends back all redriven messages of a partition, and rejects at the first failure. It may run beside a task, because
   * each batch begins with the oldest message that has not been removed.
   */
  async returnAll(partition: Partition): Promise<void> {
    const backlog = returnBacklog(this.tools, partition);
    while (this.#hasMessages(backlog)) await this.#forward(backlog, backlog.kind.batch_size_max);
  }

  /** Why the sends for a target have not been forwarded, or '' if no attempt has failed on this replica. */
  failureOf({ queue_uid, partition }: ForwardingTarget): string {
    return this.#tasks.get(partitionKey(queue_uid, partition))?.pace.failure ?? '';
  }

  #start(backlog: Backlog): void {
    if (this.#active.has(backlog.id)) return;
    this.#active.add(backlog.id);
    const pace = { batch_size: backlog.kind.first_batch_size, pause_ms: 0, failure: '' };
    this.#join(backlog.target ?? backlog.id, backlog, pace);
  }

  /** Puts a backlog at the end of a task. If the task is not running, it starts at this pace. */
  #join(key: string, backlog: Backlog, pace: Pace): void {
    const running = this.#tasks.get(key);
    if (running !== undefined) running.backlogs.add(backlog);
    else this.#run(key, { backlogs: new Set([backlog]), pace }).catch(this.#context.options.onFatal);
  }

  async #run(key: string, task: Task): Promise<void> {
    this.#tasks.set(key, task);
    for (const backlog of task.backlogs) {
      const { pause_ms } = task.pace;
      if (pause_ms > 0 && this.#isDue(backlog)) await sleep(this.#context.options.environment, pause_ms);
      task.backlogs.delete(backlog);
      if (!this.#isDue(backlog)) {
        this.#active.delete(backlog.id);
        continue;
      }
      // The backlogs whose queue cannot be looked up share a task too.
      let next_key = backlog.queue;
      try {
        const { batch_size_max } = backlog.kind;
        const batch_size = Math.min(task.pace.batch_size, batch_size_max);
        await this.#forward(backlog, batch_size, (step_key) => {
          next_key = step_key;
        });
        task.pace = { batch_size: 2 * batch_size, pause_ms: 0, failure: '' };
      } catch (error) {
        if (!(error instanceof PhxError)) throw error;
        this.#warn(backlog, error);
        const pause_ms_min = hasReason(error, 'queue_full', 'overloaded') ? FULL_PAUSE_MS_MIN : RETRY_PAUSE_MS;
        const longer_ms = Math.min(Math.max(2 * pause_ms, pause_ms_min), PAUSE_MS_MAX);
        task.pace = { batch_size: 1, pause_ms: longer_ms, failure: error.message };
      }
      // If the backlog stays in this task, the loop reaches it again.
      this.#join(backlog.target ?? next_key, backlog, task.pace);
    }
    this.#tasks.delete(key);
  }

  /**
   * Stores the oldest messages of a backlog in their targets, and then removes them. Before each of these steps,
   * `onStep` gets the key of the task that is to repeat the batch if the step fails.
   */
  async #forward(backlog: Backlog, batch_size: number, onStep?: (task: string) => void): Promise<void> {
    await this.#memory.take(backlog.queue, BATCH_BYTES);
    try {
      if (!this.#leads(backlog)) throw new RefusalError(refusal(RetCode.NO_MASTER));
      const partition = this.#context.find(backlog.from);
      const count_max = Math.min(batch_size, this.#context.limits.forwarded_messages_max);
      const refs = firstRefs((partition && backlog.refsIn(partition))?.from(0) ?? [], count_max, BATCH_BYTES);
      if (partition === undefined || refs.length === 0) return;
      const { sends, removeThrough } = await backlog.read(partition, refs);
      for (const { method = 'Send', queue, index, request } of sends) {
        onStep?.(partitionKey(queue.queue_uid, index));
        await this.#connection.callPartition(method, { queue, index }, request, CALL_OPTIONS);
      }
      onStep?.(backlog.id);
      await removeThrough(refs.at(-1)?.position ?? 0);
    } finally {
      this.#memory.release(backlog.queue, BATCH_BYTES);
    }
  }

  #hasMessages(backlog: Backlog): boolean {
    const partition = this.#context.find(backlog.from);
    return partition !== undefined && (backlog.refsIn(partition)?.count ?? 0) > 0;
  }

  #isDue(backlog: Backlog): boolean {
    return this.#leads(backlog) && this.#hasMessages(backlog);
  }

  #leads({ from }: Backlog): boolean {
    return this.#context.leads(this.#context.paxosGroupOf(from)) && this.#context.refusalOf(from) === null;
  }

  #warn({ id, kind }: Backlog, error: PhxError): void {
    const is_routine = error instanceof QueueError ? kind.routine_reasons.includes(error.reason) : isRoutine(error);
    if (is_routine || this.#context.is_stopped) return;
    this.#warnings.warn(kind.warning, { task: id, error: error.message }, kind.warning);
  }

  async #findQueue(name: string): Promise<QueueEntry | undefined> {
    try {
      const queue = await readQueueEntry(this.#connection, name, CALL_OPTIONS);
      return queue?.name === name ? queue : undefined;
    } catch (error) {
      if (hasReason(error, 'queue_not_found')) return undefined;
      throw error;
    }
  }

  async #findUnlessDeleted(name: string, queue_uid?: number): Promise<QueueEntry | undefined> {
    const queue = await this.#findQueue(name);
    if (queue !== undefined && (queue_uid ?? queue.queue_uid) === queue.queue_uid) return queue;
    // A restored catalog refuses to locate a queue that it lacks, until it has heard from all stores.
    await this.#connection.callCatalog('LocatePartition', { queue: name }, CALL_OPTIONS, { queue_uid: queue_uid ?? 0 });
    return undefined;
  }

  async #knownQueue(name: string, queue_uid: number): Promise<QueueEntry> {
    const queue = this.#queues.get(queue_uid) ?? (await this.#findQueue(name));
    if (queue === undefined) throw new QueueError('unavailable', `there is no queue "${name}"`);
    if (queue.queue_uid !== queue_uid) throw new QueueError('unavailable', `queue "${name}" has been deleted`);
    if (this.#queues.size === CACHED_QUEUES_MAX) this.#queues.clear();
    this.#queues.set(queue_uid, queue);
    return queue;
  }
}
