/**
 * Fetching pulls items from a store and acknowledges them. Each queue has one `PullLoop`, which tracks its fetched but
 * unacknowledged items in a `Window` and waits for new ones through `LongPoll`. A lock (locked_queue.ts) or a session
 * (session.ts) keeps other processes off the queue. A session is the store's record of the one process that serves the
 * queue; any other process is a standby. A heartbeat is a Get that fetches nothing. A suspect is an item that may have
 * crashed an earlier process: it runs alone, after a Get has announced it to the store (dispatch/isolation.ts).
 *
 * The cursors of a loop, in queue order:
 *
 *              acknowledged            finished                    next
 *                   v                     v                         v
 *     ...  a  a  a  a  |  f  f  f  f  f   f  |  r  f  f  r  w  w    w  |  not fetched yet ...
 *                                            |<------- window -------->|
 *
 *     a: acknowledged at the store    f: finished    r: in a handler    w: waiting in a lane
 *
 * Each Get sends `finished` as `prev_cursor_id`, which acknowledges it, and `next` as `next_cursor_id`. The response
 * sets `acknowledged` and `next`. A fourth cursor, `evicted`, is the last item that left the window. It trails
 * `finished` when the store has skipped items. A replay or failover may move the store's cursors back; if
 * `acknowledged` falls below `evicted`, finished items will be redelivered, and the loop empties its window.
 *
 * The first three cursors start as WIRE_CURSOR_NONE, which asks the store to resume at the consumer group's cursor.
 */

import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Logger } from '../../common/diagnostics/logger.js';
import { pause } from '../../common/time/backoff.js';
import { startTimer } from '../../common/time/timers.js';
import type { QueueInfo, TopicConfig } from '../../config/topic.js';
import { WIRE_CURSOR_NONE } from '../../protocol/limits.js';
import { type GetRequest, type GetResponse, type Init, type Progress, SessionState } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { GetOutcome } from '../../store_client/store_client.js';
import { type AssignedQueue, type QueueStatus, queueKey, type ServedQueue } from '../assigned_queue.js';
import { atimeMs, type DeliveredItem } from '../dispatch/consumed_item.js';
import type { Delivery } from '../dispatch/delivery.js';
import { matchesSkipRule } from '../dispatch/skip_rules.js';
import { consumer_events } from '../events.js';
import { HandlingCounts } from './handling_counts.js';
import type { Activity, PollOutcome } from './long_poll.js';
import { applyProgress, progressOf } from './progress.js';
import type { QueueSession } from './session.js';
import { Window, type WindowLimits } from './window.js';

/** Lower than the cursor of any item. */
const BEFORE_ALL = -1n;

/**
 * How long a stopping loop waits for its Get in flight after the handlers have finished. Without the response it would
 * not know the store's cursors, and the store would ignore its last acknowledgement.
 */
const LAST_GET_MS = 500;
/** A loop that has a session extends that wait up to this limit, as far as its grace lasts. */
const LAST_GET_MS_MAX = 2_000;
/**
 * Wait before the first heartbeat of a stopping loop. Stopping aborts the waiting Gets, which can close the connection
 * that this queue used last. The store would take that for the death of this process, and give the queue to a standby
 * while handlers still run. An early heartbeat prevents that.
 */
const FIRST_DRAIN_HEARTBEAT_MS = 20;

/** Timeout of a stopping loop's last acknowledgement. */
const LAST_ACK_MS = 2_000;
/** How often a failed last acknowledgement is repeated, as far as the grace lasts. The pauses cover an election. */
const LAST_ACK_RETRIES_MAX = 20;
const LAST_ACK_PAUSE_MS = 500;
/** A master replicates acknowledgements in the background, so a failover can lose one that is younger than this. */
const UNREPLICATED_ACK_MS = 2_000;
/** The longest grace of a stopping loop whose queue another consumer already serves. */
const LOST_QUEUE_GRACE_MS = 10_000;

/** Pause of a loop whose queue is not in the configuration. */
const UNKNOWN_QUEUE_US = 1_000_000;

/**
 * Number of consecutive empty long polls after which a queue counts as quiet, so that its Gets can share a request with
 * those of other queues.
 */
const QUIET_GETS = 2;

/** Longest time between two Gets of a loop that fetches nothing. The Gets keep its session alive. */
const HEARTBEAT_MS = 2_000;

/** Pause between the Gets of a standby. It is short at first, so that a restarted process resumes quickly. */
const STANDBY_FIRST_US = 50_000;
const STANDBY_LATER_US = 400_000;
/** How long a standby uses the short pause. */
const STANDBY_FIRST_MS = 1_000;

/** Settings and dependencies of a `PullLoop`. */
export interface PullLoopOptions {
  readonly topic: TopicConfig;
  /** Sends a long-polling Get to the queue's master. Never rejects. */
  readonly poll: (request: Init<GetRequest>, activity: Activity, signal: AbortSignal) => Promise<PollOutcome>;
  /** Sends a Get that does not wait for items, for acknowledgements. Never rejects. */
  readonly get: (request: Init<GetRequest>, signal: AbortSignal) => Promise<GetOutcome>;
  /** Passes the items to their handlers. */
  readonly delivery: Pick<Delivery, 'deliver' | 'startOver' | 'stop' | 'idle' | 'saturated'>;
  readonly session: QueueSession;
  /** Whether the store should count the loop's stop as a crash. */
  readonly stopIsCrash?: () => boolean;
  /** Receives the queue's lag after each Get that asked for items. */
  readonly observeLag: (lag_ms: number) => void;
  readonly limits: WindowLimits;
  readonly logger: Logger;
  /** The fencing token of the queue's lock, or 0n without a lock. */
  readonly fence_token?: bigint;
  /** Monotonic clock. */
  readonly now_ms?: () => number;
  readonly random?: () => number;
}

/**
 * Serves one queue for one consumer group. It keeps fetching while handlers run, as far as the window allows. Each Get
 * acknowledges everything before the first unfinished item, so after a crash the next consumer gets the rest again.
 */
export class PullLoop implements ServedQueue {
  readonly queue: AssignedQueue;
  readonly #options: PullLoopOptions;
  readonly #now_ms: () => number;
  readonly #random: () => number;
  readonly #stop = new AbortController();
  /** Aborts a Get that was sent while items were in flight. `#stop` does not abort such a Get. */
  readonly #abort_get = new AbortController();
  #window: Window;
  #evicted_cursor_id = BEFORE_ALL;
  #done: Promise<void> | undefined;
  #stopped: Promise<void> | undefined;
  #grace_ends_ms = Number.POSITIVE_INFINITY;
  /** The first item of a full window, once it has stayed unfinished for a whole heartbeat interval. */
  #stuck_cursor_id: bigint | null = null;
  #acknowledged_cursor_id = WIRE_CURSOR_NONE;
  #acknowledged_at_ms = Number.NEGATIVE_INFINITY;
  #finished_cursor_id = WIRE_CURSOR_NONE;
  #next_cursor_id = WIRE_CURSOR_NONE;
  /** Proves to a new master which items `#next_cursor_id` stands for. */
  #next_digest = 0n;
  /** Tells the store which replays the cursors and the window already reflect. */
  #log_position = 0n;
  /** The keys whose items run even if an earlier loop has finished them. */
  readonly #rerun_keys = new Set<bigint>();
  /** Outcomes of the items that the next Get acknowledges. */
  readonly #handled = new HandlingCounts();
  /** Items to ask for. A failed Get halves it, and a successful one raises it by a tenth of `batch_limit`. */
  #limit = 0;
  #empty_polls = 0;
  readonly #group_bit: bigint;
  /** Set during `#waitUntil`. Called when an item finishes or an announcement needs a Get. */
  #onWake: (() => void) | null = null;
  readonly #wake = (): void => this.#onWake?.();

  constructor(queue: AssignedQueue, options: PullLoopOptions) {
    this.queue = queue;
    this.#options = options;
    this.#group_bit = 1n << BigInt(queue.consumer_group_id - 1);
    this.#window = new Window(options.limits);
    this.#now_ms = options.now_ms ?? (() => performance.now());
    this.#random = options.random ?? Math.random;
    options.session.onAnnounce = this.#wake;
  }

  get progress(): QueueStatus {
    const cursor = (wire: bigint): number | null => (wire === WIRE_CURSOR_NONE ? null : Number(wire));
    const { session, delivery } = this.#options;
    const stuck = this.#stuck_cursor_id;
    const is_blocked = stuck !== null && stuck === this.#window.first && !delivery.saturated;
    return {
      acknowledged: cursor(this.#acknowledged_cursor_id),
      fetched: cursor(this.#next_cursor_id),
      in_flight: this.#window.items,
      waits_for_lock: false,
      standby: session.standby,
      error: session.error,
      blocked_by: is_blocked ? Number(stuck) : null,
      ...this.queue,
    };
  }

  start(): void {
    this.#done ??= this.#run();
  }

  /**
   * Stops fetching and starting handlers, gives running handlers up to `grace_ms`, and acknowledges the finished items.
   * Resolves when the loop has ended. A further call can shorten the grace.
   */
  stop(grace_ms: number): Promise<void> {
    this.#grace_ends_ms = Math.min(this.#grace_ends_ms, this.#now_ms() + grace_ms);
    if (this.#stopped !== undefined) void this.#options.delivery.stop(grace_ms);
    this.#stopped ??= this.#drain(grace_ms);
    return this.#stopped;
  }

  async #drain(grace_ms: number): Promise<void> {
    this.#stop.abort();
    this.#options.session.close();
    let timer: NodeJS.Timeout | undefined;
    const drained = this.#options.delivery.stop(grace_ms);
    void drained.then(() => {
      const spare_ms = this.#options.session.serving ? this.#grace_ends_ms - this.#now_ms() : 0;
      timer = setTimeout(() => this.#abort_get.abort(), Math.max(LAST_GET_MS, Math.min(spare_ms, LAST_GET_MS_MAX)));
    });
    await Promise.all([drained, this.#done?.then(() => this.#heartbeatUntil(drained))]);
    clearTimeout(timer);
    if (this.#done !== undefined) await this.#acknowledgeLast();
  }

  /** Sends heartbeats until the handlers have drained, because the store reassigns a queue that is not polled. */
  async #heartbeatUntil(drained: Promise<void>): Promise<void> {
    const over = new AbortController();
    void drained.then(() => over.abort());
    for (let wait_ms = FIRST_DRAIN_HEARTBEAT_MS; ; wait_ms = HEARTBEAT_MS) {
      await pause(wait_ms, over.signal);
      if (over.signal.aborted) return;
      const ret = await this.#heartbeat(over.signal);
      if (ret === RetCode.ACQUIRE_LOCK_FAIL || this.#options.session.standby) void this.stop(LOST_QUEUE_GRACE_MS);
    }
  }

  /** Sends a Get that only acknowledges, and resolves to its return code. */
  async #heartbeat(signal: AbortSignal): Promise<number> {
    const outcome = await this.#options.get(this.#makeGet(this.#options.topic.topic.topic_id, 0, 0), signal);
    this.#options.session.endGet(outcome, signal.aborted);
    if (outcome.response !== undefined) this.#adopt(outcome.response);
    return outcome.ret;
  }

  /** Stops at once and aborts the handlers. Acknowledges nothing, because another consumer may own the queue. */
  async abandon(): Promise<void> {
    this.#grace_ends_ms = this.#now_ms();
    this.#stop.abort();
    this.#abort_get.abort();
    this.#options.session.close();
    await Promise.all([this.#options.delivery.stop(0), this.#done]);
  }

  /** Resolves when the aborted handlers have finished. */
  idle(): Promise<void> {
    return this.#options.delivery.idle();
  }

  /** The least free capacity for which a Get is worthwhile. */
  get #capacity_min(): number {
    const { topic, limits } = this.#options;
    return Math.max(1, Math.floor(Math.min(topic.topic.batch_limit, limits.items_max) / 2));
  }

  /**
   * How many more items may be fetched. It is 0 while suspects run, because a long poll would delay their
   * announcements.
   */
  get #capacity(): number {
    const { first } = this.#window;
    const fetched = comparable(this.#next_cursor_id);
    // A new master may have moved the fetch cursor back to before the suspects. They can be acknowledged only after
    // they are fetched again, so fetching pauses only if `first <= fetched`.
    if (first !== null && first <= fetched && this.#options.session.isolation.isUnresolvedSuspect(first)) return 0;
    return this.#window.capacityAfter(fetched);
  }

  get #activity(): Activity {
    if (!this.#window.empty) return 'busy';
    return this.#empty_polls < QUIET_GETS ? 'idle' : 'quiet';
  }

  async #run(): Promise<void> {
    while (!this.#stop.signal.aborted) {
      if (this.#capacity < this.#capacity_min) await this.#awaitCapacity();
      else this.#stuck_cursor_id = null;
      if (this.#stop.signal.aborted) break;
      const wait_us = await this.#step();
      if (wait_us > 0) await this.#sleep(wait_us);
    }
  }

  /** Waits until the window has capacity, a suspect needs a Get, or a heartbeat is due. */
  async #awaitCapacity(): Promise<void> {
    const { first } = this.#window;
    const isEnough = (): boolean => this.#capacity >= this.#capacity_min || this.#options.session.has_announcement;
    const is_enough = await this.#waitUntil(HEARTBEAT_MS, isEnough);
    const is_full = this.#window.capacityAfter(comparable(this.#next_cursor_id)) < this.#capacity_min;
    this.#stuck_cursor_id = !is_enough && is_full ? first : null;
  }

  /** Sends one Get and processes its outcome. Returns the pause before the next Get, in microseconds. */
  async #step(): Promise<number> {
    const { topic, session } = this.#options;
    const queue_info = topic.queueInfoByQueue(this.queue.queue_id);
    if (queue_info === undefined) return this.#onUnknownQueue();
    const { topic_id, batch_limit } = topic.topic;
    if (this.#limit === 0) this.#limit = batch_limit;
    const limit = session.has_announcement ? 0 : Math.min(this.#limit, this.#capacity);
    const request = this.#makeGet(topic_id, limit, queue_info.delay);
    const activity = this.#activity;
    const sent_ms = this.#now_ms();
    consumer_events.get.publish({ limit, ...this.queue });
    // A stop must not abort this Get while items are in flight: their acknowledgement needs its response.
    const signal = activity === 'busy' ? this.#abort_get.signal : this.#stop.signal;
    const outcome = await this.#options.poll(request, activity, signal);
    const elapsed_ms = this.#now_ms() - sent_ms;
    session.endGet(outcome, signal.aborted);

    const { ret, response, waited } = outcome;
    if (response !== undefined && session.standby) return this.#onStandby(response);
    this.#logGet(topic_id, ret, response);
    if (ret !== RetCode.OK || response === undefined) return this.#onFailure(ret, queue_info);
    this.#onSuccess(response, limit, batch_limit);
    if (limit === 0) return 0;
    const { items } = response;
    if (items.length === 0) return this.#onEmpty(waited, activity, queue_info);

    this.#empty_polls = 0;
    this.#deliver(items, response.session?.progress, queue_info.drop_all !== 0, queue_info.handle_by_random_uin !== 0);
    const { fixed_us, interruptible_us } = pausesAfterItems(queue_info, items.length, elapsed_ms);
    if (fixed_us > 0) await this.#pauseWithHeartbeats(fixed_us, (ms) => this.#pause(ms));
    // Let fast handlers finish, so that the next Get acknowledges them. With a backlog, fetch while they run, unless
    // the window lacks capacity for a full Get: one full Get costs less than two halves.
    else if (items.length < limit || this.#capacity < this.#limit) await nextTurn();
    return interruptible_us;
  }

  #onUnknownQueue(): number {
    const { session, logger } = this.#options;
    session.beginGet();
    session.endGet({ ret: RetCode.RANGE_QUEUE, response: undefined }, false);
    consumer_events.get_fail.publish({ ...this.queue, ret: RetCode.RANGE_QUEUE });
    logger.error({ queue: queueKey(this.queue) }, 'cannot serve a queue that is not in the configuration');
    return UNKNOWN_QUEUE_US;
  }

  #onStandby(response: GetResponse): number {
    this.#adopt(response);
    this.#empty_polls = 0;
    return this.#options.session.standby_ms < STANDBY_FIRST_MS ? STANDBY_FIRST_US : STANDBY_LATER_US;
  }

  #onFailure(ret: number, queue_info: QueueInfo): number {
    consumer_events.get_fail.publish({ ...this.queue, ret });
    this.#empty_polls = 0;
    this.#limit = Math.max(1, Math.floor(this.#limit / 2));
    return queue_info.sleep_us_on_get_fail;
  }

  #onSuccess(response: GetResponse, limit: number, batch_limit: number): void {
    this.#limit = Math.min(batch_limit, this.#limit + Math.max(1, Math.floor(batch_limit / 10)));
    // A Get with limit 0 returns no items, so it says nothing about the lag.
    if (limit > 0) this.#options.observeLag(lagMs(response));
    consumer_events.get_succ.publish({ items: response.items.length, in_flight: this.#window.items, ...this.queue });
    this.#adopt(response);
  }

  #onEmpty(waited: boolean, activity: Activity, queue_info: QueueInfo): number {
    this.#empty_polls = waited && activity !== 'busy' ? this.#empty_polls + 1 : 0;
    return (waited ? 0 : queue_info.sleep_us_on_get_no_item) + queue_info.sleep_us_per_get;
  }

  /** Adopts the cursors of a response. If the store has lost acknowledgements, the loop moves back with it. */
  #adopt({ prev_cursor_id, next_cursor_id, session: reported }: GetResponse): void {
    const { session } = this.#options;
    // A standby gets no cursors. It cancels the items that it has not started, because the serving process will get
    // them.
    if (session.standby && !this.#window.empty) this.#startOver(BEFORE_ALL);
    session.isolation.acknowledged(comparable(prev_cursor_id));
    if (prev_cursor_id !== this.#acknowledged_cursor_id) this.#acknowledged_at_ms = this.#now_ms();
    this.#acknowledged_cursor_id = prev_cursor_id;
    this.#handled.restart(prev_cursor_id);
    this.#next_cursor_id = next_cursor_id;
    this.#next_digest = reported?.next_digest ?? 0n;
    this.#log_position = reported?.log_position ?? 0n;
    if (this.#finished_cursor_id === WIRE_CURSOR_NONE || prev_cursor_id === WIRE_CURSOR_NONE) {
      this.#finished_cursor_id = prev_cursor_id;
    }
    if (prev_cursor_id < this.#finished_cursor_id) this.#finished_cursor_id = prev_cursor_id;
    // After a rollback or a replay, the window would take new items for those in flight that have the same cursors.
    if (reported?.diverged || comparable(prev_cursor_id) < this.#evicted_cursor_id)
      this.#startOver(comparable(prev_cursor_id));
  }

  /**
   * Empties the window, because finished items will be redelivered. The items after them must run again too, or the
   * last item handled for a key could be an old one. Items that have not started are cancelled and run on redelivery.
   */
  #startOver(evicted_cursor_id: bigint): void {
    this.#options.delivery.startOver();
    this.#window = new Window(this.#options.limits);
    this.#evicted_cursor_id = evicted_cursor_id;
    this.#rerun_keys.clear();
  }

  #makeGet(topic_id: number, limit: number, delay_s: number): Init<GetRequest> {
    const { consumer_group_id, store_id, queue_id } = this.queue;
    this.#advance();
    const handled_report = this.#handled.report;
    const { fence_token = 0n, session } = this.#options;
    const { process_id, session_state, isolated_cursor_id } = session.beginGet();
    const request = {
      topic_id,
      store_id,
      queue_id,
      limit,
      consumer_group_id,
      prev_cursor_id: this.#finished_cursor_id,
      next_cursor_id: this.#next_cursor_id,
      process_id,
      session_state,
      isolated_cursor_id,
      next_digest: this.#next_digest,
      log_position: this.#log_position,
      accepts_progress: true,
      ...(handled_report === null ? {} : { handled_report }),
      ...(fence_token === 0n ? {} : { fence_token }),
    };
    if (delay_s <= 0) return request;
    // Only stores that do not support `delay_ms` use `atime`, which depends on this machine's clock.
    const newest_ms = Date.now() - delay_s * 1000;
    const atime = BigInt(Math.floor(newest_ms / 1000));
    return { delay_ms: BigInt(delay_s * 1000), atime, atime_ms: newest_ms % 1000, ...request };
  }

  /** Logs the line that the C++ consumer logs for each Get. */
  #logGet(topic_id: number, ret: number, response: GetResponse | undefined): void {
    const { consumer_group_id, store_id, queue_id } = this.queue;
    this.#options.logger.info(
      `Dequeue ret ${ret} topic ${topic_id} consumer_group_id ${consumer_group_id} store_id ${store_id} ` +
        `queue_id ${queue_id} size ${response?.items.length ?? 0} ` +
        `prev_cursor_id ${response?.prev_cursor_id ?? this.#next_cursor_id} ` +
        `next_cursor_id ${response?.next_cursor_id ?? this.#next_cursor_id}`,
    );
  }

  #deliver(items: readonly DeliveredItem[], progress: Progress | undefined, drop_all: boolean, keyless: boolean): void {
    const { isolation } = this.#options.session;
    for (const item of items) {
      const crashes = isolation.crashesOf(item.cursor_id);
      if (crashes === 0) break;
      item.crashes = crashes;
    }
    const window = this.#window;
    const fresh = window.add(items);
    let wanted = fresh.filter((item) => {
      const is_skipped = drop_all || this.#isSkipped(item);
      if (is_skipped) window.finish(item.cursor_id, 'dropped');
      return !is_skipped;
    });
    const skipped = fresh.length - wanted.length;
    if (skipped > 0) consumer_events.skip.publish({ items: skipped, drop_all, ...this.queue });
    if (progress !== undefined) {
      wanted = applyProgress(window, wanted, progress, keyless ? null : this.#rerun_keys);
      // If the earlier loop's acknowledgement is lost, these items must run again too.
      this.#evicted_cursor_id = comparable(this.#finished_cursor_id);
    }
    this.#options.delivery.deliver(wanted, keyless, ({ cursor_id }, outcome) => {
      window.finish(cursor_id, outcome);
      this.#onWake?.();
    });
  }

  /** Whether the item is addressed to other consumer groups or matches a skip rule. */
  #isSkipped(item: DeliveredItem): boolean {
    if ((item.consumer_group_ids & this.#group_bit) === 0n) return true;
    return matchesSkipRule(this.#options.topic, this.queue, item);
  }

  /** Evicts the finished items at the front of the window, and advances the finished cursor. */
  #advance(): void {
    if (this.#next_cursor_id === WIRE_CURSOR_NONE) return;
    const { first } = this.#window;
    // The consumer group has acknowledged nothing yet. The store has skipped any items before the first delivered one,
    // so those count as finished.
    if (this.#finished_cursor_id === WIRE_CURSOR_NONE && first !== null && first > 0n)
      this.#finished_cursor_id = first - 1n;
    const finished = this.#window.takeFinished(this.#next_cursor_id, this.#handled);
    if (finished !== null) {
      this.#finished_cursor_id = finished;
      this.#evicted_cursor_id = finished;
    }
    // Also acknowledge the items that the store skipped after the last delivered one.
    if (this.#window.empty) this.#finished_cursor_id = this.#next_cursor_id;
  }

  /** Acknowledges the finished items and ends the session, so that the store does not take this stop for a crash. */
  async #acknowledgeLast(): Promise<void> {
    const { topic_id } = this.#options.topic.topic;
    const { may_hold_session, serving } = this.#options.session;
    const session_state = this.#options.stopIsCrash?.() === true ? SessionState.SERVING : SessionState.LEAVING;
    // No later Get could repeat this acknowledgement to a new master, so it must be replicated.
    const request = { ...this.#makeGet(topic_id, 0, 0), session_state, durable: true };
    const acknowledged = this.#finished_cursor_id;
    const is_ahead = acknowledged !== WIRE_CURSOR_NONE && acknowledged !== this.#acknowledged_cursor_id;
    // Skip the Get if the store cannot have a session of this process to end, and nothing new is to be acknowledged.
    if (!may_hold_session && !is_ahead) return;
    const progress = progressOf(this.#window, comparable(this.#next_cursor_id));
    const is_recent = this.#now_ms() - this.#acknowledged_at_ms < UNREPLICATED_ACK_MS;
    const would_repeat = is_ahead || is_recent || (progress?.finished.length ?? 0) > 0;
    for (let retries = serving && would_repeat ? LAST_ACK_RETRIES_MAX : 0; ; retries -= 1) {
      const { ret, response } = await this.#options.get({ ...request, progress }, AbortSignal.timeout(LAST_ACK_MS));
      this.#logGet(topic_id, ret, response);
      if (ret === RetCode.OK || ret === RetCode.ACQUIRE_LOCK_FAIL) return;
      if (retries === 0 || this.#now_ms() >= this.#grace_ends_ms) return;
      await pause(LAST_ACK_PAUSE_MS);
    }
  }

  /** Pauses, but wakes early to acknowledge the last item in flight or to send an announcement. */
  #sleep(wait_us: number): Promise<void> {
    const had_items = !this.#window.empty;
    const { session } = this.#options;
    const isEnough = (): boolean => (had_items && this.#window.empty) || session.has_announcement;
    return this.#pauseWithHeartbeats(wait_us, (ms) => this.#waitUntil(ms, isEnough));
  }

  /** Resolves to whether a stop ended the pause. */
  async #pause(wait_ms: number): Promise<boolean> {
    await pause(wait_ms, this.#stop.signal);
    return this.#stop.signal.aborted;
  }

  /** Pauses with jitter, and sends heartbeats during a long pause. `wait` resolves to true to end the pause early. */
  async #pauseWithHeartbeats(wait_us: number, wait: (wait_ms: number) => Promise<boolean>): Promise<void> {
    let left_ms = this.#jitteredMs(wait_us);
    for (; left_ms > HEARTBEAT_MS && this.#options.session.serving; left_ms -= HEARTBEAT_MS) {
      if (await wait(HEARTBEAT_MS)) return;
      await this.#heartbeat(this.#stop.signal);
    }
    await wait(left_ms);
  }

  /** Waits until `isEnough` holds or the loop stops. Resolves to false if `wait_ms` passes first. */
  #waitUntil(wait_ms: number, isEnough: () => boolean): Promise<boolean> {
    const { signal } = this.#stop;
    this.#advance();
    if (isEnough() || signal.aborted) return Promise.resolve(true);
    if (wait_ms <= 0) return Promise.resolve(false);
    // With a backlog, most Gets wait here. `pause` would need an AbortController each time, which is costly.
    return new Promise((resolve) => {
      const end = (is_enough: boolean): void => {
        clearTimeout(timer);
        signal.removeEventListener('abort', onStop);
        this.#onWake = null;
        resolve(is_enough);
      };
      const onStop = (): void => end(true);
      const timer = startTimer(() => end(false), wait_ms);
      let is_scheduled = false;
      const check = (): void => {
        is_scheduled = false;
        if (this.#onWake !== onWake) return;
        this.#advance();
        if (isEnough()) end(true);
      };
      // Check once for all items that finish together.
      const onWake = (): void => {
        if (!is_scheduled) queueMicrotask(check);
        is_scheduled = true;
      };
      // V8 would allocate a directly assigned function literal in the old generation (see CONTRIBUTING.md).
      this.#onWake = onWake;
      signal.addEventListener('abort', onStop, { once: true });
    });
  }

  /** Returns the length of a pause with jitter, 1 to 2 times `pause_us`, and publishes the `pause` event. */
  #jitteredMs(pause_us: number): number {
    const wait_ms = (pause_us + this.#random() * pause_us) / 1000;
    consumer_events.pause.publish({ wait_ms, ...this.queue });
    return wait_ms;
  }
}

/**
 * Returns the pauses after a Get that returned items. A small result adds a batching pause, in which more items can
 * accumulate at the store. Items could also accumulate during the `elapsed_ms` that the Get took, so up to `elapsed_ms`
 * of the batching pause is returned as `interruptible_us`. An interruptible pause ends as soon as the handlers have
 * finished, so that the next Get can acknowledge their items. `fixed_us` is always slept in full: it is
 * `sleep_us_per_get` plus the remainder of the batching pause.
 */
function pausesAfterItems(
  queue_info: QueueInfo,
  items: number,
  elapsed_ms: number,
): { readonly fixed_us: number; readonly interruptible_us: number } {
  const batching_us = items < queue_info.get_size_too_small_threshold ? queue_info.sleep_us_on_get_size_too_small : 0;
  const interruptible_us = Math.min(batching_us, Math.max(0, elapsed_ms) * 1000);
  return { fixed_us: queue_info.sleep_us_per_get + batching_us - interruptible_us, interruptible_us };
}

/**
 * Returns the age of the response's newest item. If the store does not report it, it is computed from the producer's
 * timestamp and this machine's clock.
 */
function lagMs({ items, session }: GetResponse): number {
  if (session !== undefined) return Number(session.lag_ms);
  const newest = items.at(-1);
  return newest === undefined ? 0 : Math.max(0, Date.now() - atimeMs(newest));
}

/** Makes a wire cursor comparable with item cursors: "none" sorts before all of them. */
function comparable(cursor_id: bigint): bigint {
  return cursor_id === WIRE_CURSOR_NONE ? BEFORE_ALL : cursor_id;
}
