import type { Init, QueueTarget, SentMessage, WatchRequest, WatchResponse } from '../../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../../protocol/queues/errors.js';
import {
  BURST_MS,
  DEFAULT_PRIORITY,
  IDLE_WAIT_MS,
  PUB_PARTITIONS_MAX,
  RECEIVE_WAIT_MS_MAX,
} from '../../../../protocol/queues/limits.js';
import { MovedError } from '../../../../protocol/queues/placement.js';
import type { RpcCaller } from '../../../../rpc/server/connection.js';
import type { CommandTarget, QueueContext } from '../../context.js';
import type { KindFilter } from '../../replicated/leases/lanes/kind_filter.js';
import { LaneGroup } from '../../replicated/leases/lanes/lane_group.js';
import type { LeaseGroup } from '../../replicated/leases/lease_group.js';
import type { Partition } from '../../replicated/leases/partition.js';
import type { RateLimits } from '../methods/rate_limits.js';
import { BurstShares } from './allotments.js';
import { ChannelTurns } from './spare_channels.js';
import { Supply } from './supply.js';

/** After it has woken a watch, the store gives its client this long to lease before it serves the next in line. */
const TURN_MS = 20;
/** The part of `waits_max` that subscriptions may take. A client that is refused one needs a watch. */
const SUBSCRIPTIONS_SHARE = 3 / 4;
/** Channels leave half of that to the workers that need just one subscription. */
const CHANNELS_SHARE = SUBSCRIPTIONS_SHARE / 2;
/** The part of its spare credit that an overlapping lease takes, in case the supply is underestimated. */
const SPARE_CREDIT_SHARE = 1 / 4;

/** What the line needs to know of a subscription. */
export interface CreditWait {
  /** Set if the worker waits with several channels, all of which have the same value. */
  readonly channel_of?: string | undefined;
  /** The most messages that the worker can start. */
  readonly credit: number;
  readonly per_key: number;
  /** Whether it can use the rest of its credit while a lease is in progress. */
  readonly overlaps?: boolean;
}

/** The messages that a subscription may lease now. Call `end` once its command has been applied or has failed. */
export interface Share {
  /** 0 if the subscription was woken only to learn that its partition or group is gone from this master. */
  readonly count: number;
  readonly end: () => void;
}

/** A watch or a subscription. */
interface Waiter {
  readonly queue_ids: readonly number[];
  /** When the client began to wait. */
  readonly since_ms: number;
  /** The number that a watch has announced. 0 for a subscription. */
  readonly idle_workers: number;
  /** Null for a watch. */
  readonly wait: CreditWait | null;
  /** Takes the waiter out of its line. `counts` has a number of messages for each partition, or is empty. */
  readonly answer: (counts: number[], is_share?: boolean, onLeased?: () => void) => void;
}

/** The waiters of one group of one queue. */
interface Line {
  readonly queue_uid: number;
  readonly group_id: number;
  /** The longest-waiting one comes first. */
  readonly waiters: Waiter[];
  /** How many of the waiters are channels, by partition. Each stands for a worker that no watch has announced. */
  readonly channels: Map<number, number>;
  /** Whether the clients of woken watches have the turn. */
  has_turn: boolean;
  /** Until when the idle workers of a woken watch are expected back for the other partitions of their burst, or 0. */
  returning_until_ms: number;
  /** Cancels the timer that ends the turn or the wait for a rate limit. */
  cancelTimer: (() => void) | null;
}

/**
 * The requests that wait for messages, served longest-waiting first. A subscription gets a share of the messages of its
 * partition. A watch leases nothing, and only learns which partitions have messages. Every replica holds watches, but
 * reports only the partitions that it leads, so a watch outlasts a failover.
 */
export class Watches {
  readonly #context: QueueContext;
  readonly #rates: RateLimits;
  /** By queue uid and group id. */
  readonly #lines = new Map<number, Map<number, Line>>();
  readonly #supplies = new WeakMap<LeaseGroup, Supply>();
  /** How many workers have shared the latest burst with a channel. They leave the line while their channels close. */
  readonly #bursts = new WeakMap<LeaseGroup, { readonly workers: number; readonly until_ms: number }>();
  readonly #channel_turns = new ChannelTurns();
  #count = 0;
  #is_closed = false;

  constructor(context: QueueContext, rates: RateLimits) {
    this.#context = context;
    this.#rates = rates;
  }

  /** The number of watches and subscriptions that wait. */
  get count(): number {
    return this.#count + this.#channel_turns.count;
  }

  /** Handles a Watch request. The reply is empty if the time is up. */
  async watch(target: QueueTarget, request: WatchRequest, caller: RpcCaller): Promise<Init<WatchResponse>> {
    const { environment, wait_limits } = this.#context.options;
    const { queue_ids, wait_ms, waited_ms, idle_workers } = request;
    checkInteger('wait_ms', wait_ms, 1, RECEIVE_WAIT_MS_MAX);
    checkInteger('waited_ms', waited_ms, 0);
    checkInteger('the number of partitions', queue_ids.length, 1, PUB_PARTITIONS_MAX);
    checkArgument(Math.min(...queue_ids) >= 0, 'a partition number cannot be negative');
    this.#checkRoom(wait_limits.waits_max);
    const waiter = { queue_ids, since_ms: environment.monotonic_ms() - waited_ms, idle_workers, wait: null };
    let forgetCaller = (): void => undefined;
    let cancelTimeout = (): void => undefined;
    const [available, is_share] = await new Promise<[number[], boolean]>((resolve) => {
      const leave = this.#enter(target, waiter, (counts, is_divided = false) => resolve([counts, is_divided]));
      forgetCaller = caller.onGone(leave);
      cancelTimeout = environment.after(Math.min(wait_ms, wait_limits.wait_max_ms), leave);
    });
    forgetCaller();
    cancelTimeout();
    const priorities = available.map((_, at) => this.nextPriority({ ...target, queue_id: queue_ids[at] ?? 0 }));
    const reply = { available, priorities: priorities.some((each) => each !== DEFAULT_PRIORITY) ? priorities : [] };
    return is_share ? { is_share, ...reply } : reply;
  }

  /**
   * Puts a subscription in line, which has waited since `since_ms` by the monotonic clock. `onEnd` gets null if the
   * returned function is called, or if the store stops.
   */
  waitForShare(
    target: QueueTarget,
    wait: CreditWait,
    since_ms: number,
    onEnd: (share: Share | null) => void,
  ): () => void {
    const share = wait.channel_of === undefined ? SUBSCRIPTIONS_SHARE : CHANNELS_SHARE;
    this.#checkRoom(this.#context.options.wait_limits.waits_max * share);
    if (wait.channel_of === undefined) return this.#enterForShare(target, wait, since_ms, onEnd);
    const enter = (onLeft: typeof onEnd, has_stood_by: boolean): (() => void) => {
      const now_ms = this.#now();
      if (!this.#is_closed) return this.#enterForShare(target, wait, has_stood_by ? now_ms : since_ms, onLeft);
      onLeft(null);
      return () => undefined;
    };
    return this.#channel_turns.wait(`${target.queue_id} ${wait.channel_of}`, enter, onEnd);
  }

  #enterForShare(
    target: QueueTarget,
    wait: CreditWait,
    since_ms: number,
    onEnd: (share: Share | null) => void,
  ): () => void {
    const waiter = { queue_ids: [target.queue_id], since_ms, idle_workers: 0, wait };
    return this.#enter(target, waiter, ([count], _is_share, onLeased) => {
      const end = (): void => {
        onLeased?.();
        // A spare channel would take the shares of the woken watches if their turn ended now.
        if (wait.channel_of === undefined) this.leaseFinished(target);
        else this.changed(target.queue_uid);
      };
      onEnd(count === undefined ? null : { count, end });
    });
  }

  /** Serves the subscriptions of all groups, right after a send has been proposed. `count` of its messages are due at once. */
  sendProposed(partition: Partition, count: number, messages: readonly SentMessage[] = []): void {
    for (const { group_id } of this.#lines.get(partition.queue.queue_uid)?.values() ?? []) {
      const group = partition.groups.get(group_id);
      const own = group?.filter ? countDue(messages, group.filter) : count;
      if (group !== undefined && own > 0) this.expect(partition, group, own);
    }
  }

  /** Serves a group's subscriptions right after a command has been proposed that may make `count` messages ready. */
  expect(partition: Partition, group: LeaseGroup, count: number): void {
    // A rate-limited group must take its tokens before it leases, which needs the messages to be ready.
    if (group.entry.paused || group.settings.rate_per_s > 0 || this.#isHeld(partition)) return;
    this.#supplyOf(partition, group).expect(count);
    const line = this.#lines.get(partition.queue.queue_uid)?.get(group.entry.group_id);
    if (line !== undefined) this.#serve(line);
  }

  /** An upper bound on the messages that a group can lease from a partition now. The caller checks mastership. */
  available(target: Required<CommandTarget>): number {
    const partition = this.#context.find(target);
    const group = partition?.groups.get(target.group_id);
    return partition === undefined || group === undefined ? 0 : this.#availableIn(partition, group);
  }

  #availableIn(partition: Partition, group: LeaseGroup): number {
    // A worker that keeps up asks after every command, and nearly always finds all messages in flight.
    if (group.ledger.open_count === group.unsettled.in_flight.size || this.#rates.throttledMs(group) > 0) return 0;
    if (this.#context.state(this.#context.paxosGroupOf(partition)).placements.isSuspended(partition)) return 0;
    return this.#isHeld(partition) ? 0 : this.#context.memory.available(partition, group);
  }

  #isHeld(partition: Pick<CommandTarget, 'queue_id'>): boolean {
    return this.#context.hasRestoreHold(this.#context.paxosGroupOf(partition));
  }

  /**
   * Like `available`, but at least 1 if a hold or a tenant's rate limit has ended since the group's last command. The
   * replicated state still has the time of that command, and the next lease command advances it.
   */
  availableNow(target: Required<CommandTarget>): number {
    const available = this.available(target);
    const group = available > 0 ? undefined : this.#context.find(target)?.groups.get(target.group_id);
    if (!(group instanceof LaneGroup) || group.entry.paused || this.#rates.throttledMs(group) > 0) return available;
    if (this.#isHeld(target)) return 0;
    return Number(group.scheduler.next_due_ms <= this.#context.now(this.#context.paxosGroupOf(target)).clock_ms);
  }

  /** The priority of the message that a group would lease next from a partition, or the default if there is none. */
  nextPriority(target: Required<CommandTarget>): number {
    const group = this.#context.find(target)?.groups.get(target.group_id);
    return (group instanceof LaneGroup ? group.scheduler.next?.priority : undefined) ?? DEFAULT_PRIORITY;
  }

  /** Serves the waiters of a queue whose partitions have changed. */
  changed(queue_uid: number): void {
    for (const line of this.#lines.get(queue_uid)?.values() ?? []) this.#serve(line);
  }

  /** Makes the waiters of a partition ask it for leases, so that it can refuse them. */
  interrupt({ queue_uid, queue_id }: QueueTarget): void {
    const waiters = [...(this.#lines.get(queue_uid)?.values() ?? [])].flatMap((line) => line.waiters);
    for (const { queue_ids, wait, answer } of waiters)
      if (queue_ids.includes(queue_id)) answer(queue_ids.map((each) => Number(wait === null && each === queue_id)));
  }

  /** Checks all waiters again, after this replica has gained or lost some partitions. */
  recheck(): void {
    for (const queue_uid of this.#lines.keys()) this.changed(queue_uid);
  }

  /** Ends the turn of a woken watch, because a lease for its group has finished. */
  leaseFinished({ queue_uid, group_id }: QueueTarget): void {
    const line = this.#lines.get(queue_uid)?.get(group_id);
    if (line !== undefined) this.#resume(line);
  }

  /** Ends all waits, and refuses new ones. */
  close(): void {
    this.#is_closed = true;
    for (const line of [...this.#lines.values()].flatMap((lines) => [...lines.values()])) {
      for (const { answer } of [...line.waiters]) answer([]);
      this.#resume(line);
    }
  }

  #checkRoom(count_max: number): void {
    if (this.#is_closed) throw new QueueError('unavailable', 'this replica is stopping');
    if (this.count >= count_max)
      throw new QueueError(
        'overloaded',
        `this replica already has ${this.count} watches: try again later, or add a store`,
      );
  }

  /** Returns a function that ends the wait. */
  #enter(
    target: QueueTarget,
    { queue_ids, since_ms, idle_workers, wait }: Omit<Waiter, 'answer'>,
    onEnd: Waiter['answer'],
  ): () => void {
    const line = this.#lineOf(target);
    let has_ended = false;
    const answer: Waiter['answer'] = (counts, is_share, onLeased) => {
      if (has_ended) return;
      has_ended = true;
      line.waiters.splice(line.waiters.indexOf(waiter), 1);
      this.#count -= 1;
      countChannel(line, waiter, -1);
      this.#removeIfIdle(line);
      onEnd(counts, is_share, onLeased);
    };
    const leave = (): void => answer([]);
    const waiter = { queue_ids, since_ms, idle_workers, wait, answer };
    line.waiters.splice(line.waiters.findLastIndex((other) => other.since_ms <= since_ms) + 1, 0, waiter);
    this.#count += 1;
    countChannel(line, waiter, 1);
    this.#serve(line);
    return leave;
  }

  #serve(line: Line): void {
    if (line.has_turn) return;
    const { queue_uid, group_id, waiters } = line;
    const began_ms = this.#now();
    if (line.returning_until_ms <= began_ms) line.returning_until_ms = 0;
    /** The partitions that have nothing for subscriptions, and the counts that watches are told. */
    const [exhausted, reported] = [new Set<number>(), new Map<number, number>()];
    // A subscription also leaves messages to the idle workers for which the watches stand.
    let unserved = 0;
    for (const waiter of waiters) if (waiter.wait === null) unserved += this.#idleWorkers(waiter);
    // A worker has a channel at every partition, so only those at the same partition are rivals.
    let channels_behind = 0;
    for (const count of line.channels.values()) channels_behind += count;
    for (let at = 0; at < waiters.length && !line.has_turn; ) {
      const waiter = waiters[at];
      const [queue_id = 0] = waiter?.queue_ids ?? [];
      const is_channel = waiter?.wait?.channel_of !== undefined;
      const others = waiters.length - at - channels_behind;
      if (is_channel) channels_behind -= 1;
      if (waiter?.wait === null) this.#serveWatch(line, waiter, reported);
      else if (waiter !== undefined && !exhausted.has(queue_id)) {
        const idle = unserved > 1 && this.#idleWorkers(waiter) > 0 ? unserved : 0;
        // A watch of this partition has waited longer, and learns of a message only after its commit.
        const must_wait = reported.has(queue_id) || (is_channel && this.#yieldsToWatch(line, waiter, queue_id));
        const rivals = must_wait ? null : Math.max(others, idle) + (line.channels.get(queue_id) ?? 0);
        if (this.#serveSubscription({ queue_uid, queue_id, group_id }, waiter, waiter.wait, rivals)) {
          if (!is_channel) unserved -= 1;
          continue;
        }
        exhausted.add(queue_id);
      }
      at += 1;
    }
    this.#removeIfIdle(line);
    const is_holding = line.returning_until_ms > 0;
    if (line.has_turn || (waiters.length === 0 && !is_holding)) return;
    let resume_ms = is_holding ? line.returning_until_ms : Number.POSITIVE_INFINITY;
    for (const queue_id of [...exhausted, ...reported.keys()]) {
      const group = this.#context.find({ queue_uid, queue_id })?.groups.get(group_id);
      const until_ms = group === undefined ? 0 : this.#rates.throttledUntilMs(group);
      // A wait for tokens that has ended during the loop above may have turned a waiter away, so it needs the timer too.
      if (until_ms > began_ms) resume_ms = Math.min(resume_ms, until_ms);
    }
    if (resume_ms < Number.POSITIVE_INFINITY) this.#resumeAfter(line, Math.max(1, Math.ceil(resume_ms - this.#now())));
  }

  /**
   * Returns whether the subscription has left the line. `rivals` counts it and the workers behind it, and is null if it
   * is not the subscription's turn.
   */
  #serveSubscription(
    target: Required<CommandTarget>,
    { answer }: Waiter,
    wait: CreditWait,
    rivals: number | null,
  ): boolean {
    const partition = this.#context.find(target);
    const group = partition?.groups.get(target.group_id);
    if (partition === undefined || group === undefined || !this.#context.leads(this.#context.paxosGroupOf(target))) {
      answer([0]);
      return true;
    }
    if (rivals === null) return false;
    const supply = this.#supplyOf(partition, group);
    const available = this.#availableIn(partition, group);
    const free = supply.free(available);
    if (free === 0) return false;
    if (wait.channel_of !== undefined && rivals >= this.#workersOfBurst(group)) {
      this.#bursts.set(group, {
        workers: rivals,
        until_ms: this.#now() + BURST_MS,
      });
    }
    // The count leaves out the later messages of a key, so a worker that takes those too is not held to its part.
    const count = rivals === 1 || wait.per_key > 1 ? wait.credit : Math.min(wait.credit, Math.ceil(free / rivals));
    const needed = Math.min(count, free);
    if (wait.overlaps) {
      const part = needed + Math.floor((count - needed) * SPARE_CREDIT_SHARE);
      answer([part], true, supply.promise(part, available));
    } else answer([count], true, supply.promise(needed, available));
    return true;
  }

  #serveWatch(line: Line, watch: Waiter, reported: Map<number, number>): void {
    const { queue_uid, group_id } = line;
    const counts = watch.queue_ids.map((queue_id) => {
      const count = reported.get(queue_id) ?? this.#report({ queue_uid, queue_id, group_id });
      reported.set(queue_id, count);
      return count;
    });
    if (counts.every((count) => count === 0)) return;
    line.has_turn = true;
    this.#resumeAfter(line, TURN_MS);
    const groups = watch.queue_ids.map((queue_id) => this.#context.find({ queue_uid, queue_id })?.groups.get(group_id));
    const workers = Math.max(this.#idleWorkersIn(line), ...groups.map((group) => this.#workersOfBurst(group)));
    const own = this.#idleWorkers(watch);
    if (own > 1 && line.channels.size > 0) line.returning_until_ms = this.#now() + TURN_MS;
    if (own > 0 && workers > own) this.#shareBurst(line, workers, reported);
    else watch.answer(counts);
  }

  /**
   * Wakes the idle watches together, so that each client leases its share before another returns for more. The shares
   * of subscriptions remain until the turn ends.
   */
  #shareBurst({ queue_uid, group_id, waiters }: Line, workers: number, reported: ReadonlyMap<number, number>): void {
    const priorityOf = (queue_id: number): number => this.nextPriority({ queue_uid, queue_id, group_id });
    const ready = [...reported].filter(([, count]) => count > 0);
    ready.sort(([one], [other]) => priorityOf(other) - priorityOf(one));
    const burst = new BurstShares(ready, workers);
    for (const watch of waiters.filter(({ wait }) => wait === null)) {
      const counts = burst.take(watch.queue_ids, this.#idleWorkers(watch));
      if (counts.some((count) => count > 0)) watch.answer(counts, true);
    }
  }

  /** With several partitions, a client's watch also counts those of its workers that have subscribed. */
  #idleWorkersIn({ waiters, channels }: Line): number {
    let [watching, subscribed] = [0, 0];
    for (const waiter of waiters) {
      if (waiter.wait === null) watching += this.#idleWorkers(waiter);
      else if (waiter.wait.channel_of === undefined) subscribed += this.#idleWorkers(waiter);
    }
    return Math.max(watching, subscribed) + Math.max(0, ...channels.values());
  }

  /** A channel whose worker has just had a share lets idle workers go first, even if their watch is newer. */
  #yieldsToWatch({ waiters, returning_until_ms }: Line, channel: Waiter, queue_id: number): boolean {
    if (this.#idleWorkers(channel) > 0) return false;
    if (returning_until_ms > 0) return true;
    return waiters.some(({ idle_workers, queue_ids }) => idle_workers > 0 && queue_ids.includes(queue_id));
  }

  #workersOfBurst(group: LeaseGroup | undefined): number {
    const burst = group && this.#bursts.get(group);
    return burst !== undefined && this.#now() < burst.until_ms ? burst.workers : 0;
  }

  /** A waiter that has announced no idle worker stands for one once it has waited long enough. */
  #idleWorkers({ idle_workers, since_ms }: Waiter): number {
    return idle_workers || Number(this.#now() - since_ms >= IDLE_WAIT_MS);
  }

  /** The number of messages that a watch is told for a partition. */
  #report(target: Required<CommandTarget>): number {
    const partition = this.#context.find(target);
    const paxos_group = this.#context.paxosGroupOf(target);
    const is_deleted =
      partition === undefined
        ? this.#context.state(paxos_group).isClosed(target.queue_uid) ||
          this.#context.refusalOf(target) instanceof MovedError
        : !partition.groups.has(target.group_id) && target.group_id <= partition.queue.last_group_id;
    // The watch of what was deleted or has moved is woken, so that a Lease request tells its client the reason.
    const count = is_deleted ? 1 : this.available(target);
    return count > 0 && this.#context.leads(paxos_group) ? count : 0;
  }

  #supplyOf(partition: Partition, group: LeaseGroup): Supply {
    let supply = this.#supplies.get(group);
    if (supply === undefined) {
      supply = new Supply(this.#context.options.log, this.#context.paxosGroupOf(partition));
      this.#supplies.set(group, supply);
    }
    return supply;
  }

  #resumeAfter(line: Line, delay_ms: number): void {
    line.cancelTimer?.();
    line.cancelTimer = this.#context.options.environment.after(delay_ms, () => this.#resume(line));
  }

  #resume(line: Line): void {
    line.cancelTimer?.();
    line.cancelTimer = null;
    line.has_turn = false;
    this.#serve(line);
  }

  #now(): number {
    return this.#context.options.environment.monotonic_ms();
  }

  #lineOf({ queue_uid, group_id }: QueueTarget): Line {
    const lines = this.#lines.get(queue_uid) ?? new Map<number, Line>();
    const line = lines.get(group_id) ?? {
      queue_uid,
      group_id,
      waiters: [],
      channels: new Map(),
      has_turn: false,
      returning_until_ms: 0,
      cancelTimer: null,
    };
    this.#lines.set(queue_uid, lines.set(group_id, line));
    return line;
  }

  #removeIfIdle({ queue_uid, group_id, waiters, has_turn, returning_until_ms, cancelTimer }: Line): void {
    if (waiters.length > 0 || has_turn || returning_until_ms > 0) return;
    cancelTimer?.();
    const lines = this.#lines.get(queue_uid);
    lines?.delete(group_id);
    if (lines?.size === 0) this.#lines.delete(queue_uid);
  }
}

function countDue(messages: readonly SentMessage[], filter: KindFilter): number {
  let count = 0;
  for (const { due_ms, kind_hash } of messages) if (due_ms === 0 && filter.hasKind(kind_hash)) count += 1;
  return count;
}

function countChannel({ channels }: Line, { wait, queue_ids }: Waiter, change: number): void {
  if (wait?.channel_of === undefined) return;
  for (const queue_id of queue_ids) {
    const count = (channels.get(queue_id) ?? 0) + change;
    if (count > 0) channels.set(queue_id, count);
    else channels.delete(queue_id);
  }
}
