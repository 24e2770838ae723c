/**
 * This folder moves the shares of `concurrency` and `max_bytes` to the partitions that need them, so that a queue
 * reaches those limits however its messages are spread (docs/internals/named-queues.md#shares-of-a-limit).
 */

import { sleep } from '../../../../common/time/environment.js';
import { ignoreFailure } from '../../../../errors.js';
import type { QueueEntry, QueueTarget, ShareRequest, ShareStatus } from '../../../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../../../protocol/queues/errors.js';
import { readQueueEntry } from '../../../../store_client/queues/catalog/catalog_outage.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import type { QueueContext } from '../../../host/context.js';
import { slowestGroupNote } from '../../../host/memory/slowest_group.js';
import { MaxBytesError } from '../../../host/partitions/append.js';
import { BackgroundTasks } from '../../../host/upkeep/background.js';
import { equalShare, MAX_BYTES_ID } from '../../../queue/limit_shares.js';
import type { Partition } from '../../../queue/partition.js';
import { balanceOnce, CALL_OPTIONS, type WaitingSend } from './round.js';

/** The least time between two background rounds for one limit. */
const PAUSE_MS_MIN = 100;
/** Each partition under balancing adds this to the pause, which bounds the calls of a replica to 200 a second. */
const PAUSE_MS_PER_PARTITION = 5;
/** A refused send waits for this many rounds at most. It needs several if other sends use up its space. */
const SEND_ROUNDS_MAX = 5;

/** The next round for a queue's `max_bytes`, and the sends that wait for it. */
interface NextRound {
  readonly sends: WaitingSend[];
  readonly ended: Promise<unknown>;
}

/** Starts the rounds of balancing for the partitions that this replica leads, and serves the calls of any round. */
export class ShareBalancer {
  readonly handlers = {
    GetShare: (target: QueueTarget): ShareStatus => statusOf(this.#context.partition(target), target.group_id),
    SetShare: (target: QueueTarget, request: ShareRequest): Promise<ShareStatus> => this.#set(target, request),
  };
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #tasks: BackgroundTasks;
  /** The limits that need another background round, as "queue group". */
  readonly #wanted = new Set<string>();
  #balancing_partitions = 0;
  /** The catalog's entries. A partition's own entry does not list the other partitions. */
  readonly #entries = new WeakMap<Partition, QueueEntry>();
  /** By queue uid. */
  readonly #next_rounds = new Map<number, NextRound>();
  readonly #last_rounds = new Map<number, Promise<unknown>>();

  constructor(context: QueueContext, connection: QueueConnection) {
    this.#context = context;
    this.#connection = connection;
    this.#tasks = new BackgroundTasks(context, 'cannot balance the shares of a limit; will retry');
  }

  /** Starts balancing if a partition that has changed has more messages ready than its share of `concurrency` allows. */
  check(partition: Partition): void {
    if (partition.settings.partitions === 1) return;
    for (const [group_id, { settings }] of partition.groups) {
      if (settings.concurrency > 0 && isShort(statusOf(partition, group_id))) this.#start(partition, group_id);
    }
  }

  /** Also starts balancing where a share is unequal. That returns unused shares, and repairs an interrupted round. */
  sweep(partition: Partition): void {
    this.check(partition);
    if (partition.shares === null) return;
    for (const group_id of [MAX_BYTES_ID, ...partition.groups.keys()]) {
      const limit = partition.limitOf(group_id);
      const share = limit === 0 ? undefined : partition.shares.of(group_id, limit);
      const equal = equalShare(limit, partition.settings.partitions, partition.index);
      if (share !== undefined && share !== equal) this.#start(partition, group_id);
    }
  }

  /** Runs a send, and then `retryWithRoom` if it fails. */
  async withRoom<Result>(partition: Partition, send: () => Promise<Result> | Result): Promise<Result> {
    try {
      return await send();
    } catch (error) {
      return this.retryWithRoom(partition, error, send);
    }
  }

  /** Repeats a send that its partition's share of `max_bytes` has refused, if other partitions can spare the space. */
  async retryWithRoom<Result>(
    partition: Partition,
    refusal: unknown,
    send: () => Promise<Result> | Result,
  ): Promise<Result> {
    let error = refusal;
    for (let rounds = 0; rounds < SEND_ROUNDS_MAX; rounds += 1) {
      if (!(error instanceof MaxBytesError) || !this.canBalance(partition)) break;
      const waiting = { index: partition.index, bytes: error.bytes, fits: false };
      await this.#joinNextRound(partition, waiting);
      if (!waiting.fits) break;
      try {
        return await send();
      } catch (thrown) {
        error = thrown;
      }
    }
    // The master adds this, because a stored command must always give the same reply.
    if (error instanceof MaxBytesError) error.message += slowestGroupNote(partition);
    throw error;
  }

  /** Whether a partition's shares can grow. */
  canBalance({ settings, queue }: Partition): boolean {
    return settings.partitions > 1 && queue.pub_id === 0;
  }

  #start(partition: Partition, group_id: number): void {
    if (!this.canBalance(partition)) return;
    const { queue, settings } = partition;
    const key = `${queue.queue_uid} ${group_id}`;
    this.#wanted.add(key);
    this.#tasks.start(key, async () => {
      this.#balancing_partitions += settings.partitions;
      try {
        while (this.#wanted.delete(key)) {
          const statuses = await this.#balance(partition, group_id, []);
          // Nothing tells this replica when another partition frees a slot, so it asks again while it is the master.
          if (statuses.some(isShort) && this.#context.leads(this.#context.paxosGroupOf(partition)))
            this.#wanted.add(key);
          const pause_ms = Math.max(PAUSE_MS_MIN, PAUSE_MS_PER_PARTITION * this.#balancing_partitions);
          await sleep(this.#context.options.environment, pause_ms);
        }
      } finally {
        this.#balancing_partitions -= settings.partitions;
      }
    });
  }

  /** The sends of a queue share one round at a time, so a flood of refused sends causes few calls. */
  #joinNextRound(partition: Partition, send: WaitingSend): Promise<unknown> {
    const { queue_uid } = partition.queue;
    let next = this.#next_rounds.get(queue_uid);
    if (next === undefined) {
      const sends: WaitingSend[] = [];
      const run = async (): Promise<void> => {
        await this.#last_rounds.get(queue_uid);
        this.#next_rounds.delete(queue_uid);
        await this.#balance(partition, MAX_BYTES_ID, sends).catch(ignoreFailure);
        if (!this.#next_rounds.has(queue_uid)) this.#last_rounds.delete(queue_uid);
      };
      next = { sends, ended: run() };
      this.#next_rounds.set(queue_uid, next);
      this.#last_rounds.set(queue_uid, next.ended);
    }
    next.sends.push(send);
    return next.ended;
  }

  async #balance(partition: Partition, group_id: number, sends: readonly WaitingSend[]): Promise<ShareStatus[]> {
    const { name, queue_uid } = partition.queue;
    const queue =
      this.#entries.get(partition) ?? (await readQueueEntry(this.#connection, name, CALL_OPTIONS, queue_uid));
    if (queue === undefined) return [];
    this.#entries.set(partition, queue);
    return balanceOnce(this.#connection, queue, group_id, sends);
  }

  async #set(target: QueueTarget, { command }: ShareRequest): Promise<ShareStatus> {
    checkArgument(command !== undefined, 'the request needs a command');
    checkInteger('round', command.round, 1);
    checkInteger('limit', command.limit, 1);
    checkInteger('share', command.share, 0, command.limit);
    this.#context.partition(target);
    const is_accepted = await this.#context.apply(target, 'share', command);
    return { ...statusOf(this.#context.partition(target), target.group_id), is_refused: !is_accepted };
  }
}

function statusOf(partition: Partition, group_id: number): ShareStatus {
  const group = group_id === MAX_BYTES_ID ? undefined : partition.laneGroup(group_id);
  const used = group?.unsettled.taken_slots ?? partition.unconsumed_bytes;
  const ready = group === undefined || group.entry.paused ? 0 : group.scheduler.available;
  const round = partition.shares?.roundOf(group_id) ?? 0;
  return {
    limit: partition.limitOf(group_id),
    share: partition.shareOf(group_id),
    used,
    ready,
    round,
    is_refused: false,
  };
}

function isShort({ share, used, ready }: ShareStatus): boolean {
  return ready > 0 && used + ready > share;
}
