import { setImmediate as nextTurn } from 'node:timers/promises';
import { pause } from '../../common/backoff.js';
import type { TopicConfig } from '../../config/topic.js';
import { type GetRequest, type GetResponse, type Init, SessionState } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { GetOutcome } from '../../store_client/store_client.js';
import { type AssignedQueue, type Log, type QueueProgress, queueKey, type ServedQueue } from '../assigned_queue.js';
import { atimeMs, type DeliveredItem } from '../dispatch/consumed_item.js';
import type { Delivery } from '../dispatch/delivery.js';
import { consumer_events } from '../events.js';
import { HandlingTally } from './handling_counts.js';
import type { Activity, PollOutcome } from './long_poll.js';
import type { QueueSession } from './session.js';
import { Window, type WindowLimits } from './window.js';

/** The cursor that means "none": a Get with it resumes where the group's stored cursor stands. */
export const CURSOR_NONE = 0xffff_ffff_ffff_ffffn;

/** Lower than the cursor of any item. */
const BEFORE_ALL = -1n;

/**
 * How long the last Get of a loop that stops may still wait for items, in milliseconds. Without its answer the loop would not know
 * where the store stands, and its last acknowledgement would not count.
 */
const LAST_GET_MS = 500;
/**
 * A stop aborts waiting Gets, which can close the connection that this queue used last. The store would then give the queue to a
 * standby while handlers still run, so the first heartbeat comes early.
 */
const FIRST_DRAIN_HEARTBEAT_MS = 20;

/** How long the last acknowledgement of a loop that stops may take, in milliseconds. */
const LAST_ACK_MS = 2_000;

/** How long a loop waits whose queue is not in the configuration, in microseconds. */
const UNKNOWN_QUEUE_US = 1_000_000;

/** After so many Gets in a row that waited in vain a queue counts as quiet. */
const QUIET_GETS = 2;

/** Longest time between two Gets of a loop that fetches nothing, in milliseconds. The Gets keep its session alive. */
const HEARTBEAT_MS = 2_000;

/** Pause between the Gets of a standby, in microseconds: short at first, because a restarted process waits only briefly. */
const STANDBY_FIRST_US = 50_000;
const STANDBY_LATER_US = 400_000;
/** How long a standby uses the short pause, in milliseconds. */
const STANDBY_FIRST_MS = 1_000;

/** What a pull loop needs of the rest of the consumer. */
export interface PullLoopPorts {
  readonly topic: TopicConfig;
  /** Sends a Get that waits for items to the queue's master. Never rejects. */
  readonly poll: (request: Init<GetRequest>, activity: Activity, signal: AbortSignal) => Promise<PollOutcome>;
  /** The same at once, only to acknowledge. */
  readonly get: (request: Init<GetRequest>, signal: AbortSignal) => Promise<GetOutcome>;
  /** Brings the items to their handlers. */
  readonly delivery: Pick<Delivery, 'deliver' | 'startOver' | 'stop' | 'idle' | 'saturated'>;
  readonly session: QueueSession;
  /** Whether the store should count the loop's stop as a crash. */
  readonly stopIsCrash?: () => boolean;
  /** Told after each Get how far the queue is behind, in milliseconds. */
  readonly observeLag: (lag_ms: number) => void;
  readonly limits: WindowLimits;
  readonly log: Log;
  /** Of the lock of the queue, 0n without a lock. */
  readonly fence_token?: bigint;
  /** Monotonic clock. */
  readonly now_ms?: () => number;
  readonly random?: () => number;
}

/**
 * Serves one queue for one group: fetches, hands the items over to be delivered, and fetches on while they are handled,
 * as far as the window allows. Each Get acknowledges what lies in front of the first item that is not done with. A loop
 * that dies acknowledges nothing, so its successor gets the rest again.
 */
export class PullLoop implements ServedQueue {
  readonly queue: AssignedQueue;
  readonly #ports: PullLoopPorts;
  readonly #now_ms: () => number;
  readonly #random: () => number;
  readonly #stop = new AbortController();
  /** Ends the Get that is under way. */
  readonly #hang_up = new AbortController();
  #window: Window;
  /** Items up to here were done with and left the window. */
  #left_cursor_id = BEFORE_ALL;
  #done: Promise<void> | undefined;
  #stopped: Promise<void> | undefined;
  /** The first item of a full window, once it has stayed unfinished for a whole heartbeat. */
  #stuck_cursor_id: bigint | null = null;
  /** What the store holds for acknowledged, as far as this loop knows. */
  #acknowledged_cursor_id = CURSOR_NONE;
  /** Up to where everything is done with. */
  #finished_cursor_id = CURSOR_NONE;
  #next_cursor_id = CURSOR_NONE;
  /** What became of the items that the next Get acknowledges. */
  readonly #handled = new HandlingTally(CURSOR_NONE);
  #limit = 0;
  #waits_in_vain = 0;
  readonly #group_bit: bigint;
  #onProgress: (() => void) | null = null;
  readonly #wake = (): void => this.#onProgress?.();

  constructor(queue: AssignedQueue, ports: PullLoopPorts) {
    this.queue = queue;
    this.#ports = ports;
    this.#group_bit = 1n << BigInt(queue.consumer_group_id - 1);
    this.#window = new Window(ports.limits);
    this.#now_ms = ports.now_ms ?? (() => performance.now());
    this.#random = ports.random ?? Math.random;
    ports.session.onAnnounce = this.#wake;
  }

  get progress(): QueueProgress {
    const cursor = (wire: bigint): number | null => (wire === CURSOR_NONE ? null : Number(wire));
    const { session, delivery } = this.#ports;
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

  /** Begins to serve the queue. */
  start(): void {
    this.#done ??= this.#run();
  }

  /**
   * Fetches no more, lets running handlers finish for `grace_ms` milliseconds at most, starts no further ones, and
   * acknowledges what is finished. Resolves when the loop has ended. A further call may shorten the grace.
   */
  stop(grace_ms: number): Promise<void> {
    if (this.#stopped !== undefined) void this.#ports.delivery.stop(grace_ms);
    this.#stopped ??= this.#drain(grace_ms);
    return this.#stopped;
  }

  async #drain(grace_ms: number): Promise<void> {
    this.#stop.abort();
    this.#ports.session.close();
    let timer: NodeJS.Timeout | undefined;
    const drained = this.#ports.delivery.stop(grace_ms);
    void drained.then(() => {
      timer = setTimeout(() => this.#hang_up.abort(), LAST_GET_MS);
    });
    await Promise.all([drained, this.#done?.then(() => this.#pollUntil(drained))]);
    clearTimeout(timer);
    if (this.#done !== undefined) await this.#acknowledgeLast();
  }

  /** Acknowledges from time to time what is done with: a queue that nobody polls is served by others. */
  async #pollUntil(drained: Promise<void>): Promise<void> {
    const over = new AbortController();
    void drained.then(() => over.abort());
    for (let wait_ms = FIRST_DRAIN_HEARTBEAT_MS; ; wait_ms = HEARTBEAT_MS) {
      await pause(wait_ms, over.signal);
      if (over.signal.aborted) return;
      await this.#heartbeat(over.signal);
    }
  }

  /** Sends a Get that only acknowledges. */
  async #heartbeat(signal: AbortSignal): Promise<void> {
    const outcome = await this.#ports.get(this.#makeGet(this.#ports.topic.topic.topic_id, 0, 0), signal);
    this.#ports.session.endGet(outcome, signal.aborted);
    if (outcome.response !== undefined) this.#adopt(outcome.response);
  }

  /** Ends at once and acknowledges nothing: somebody else may serve the queue by now. Handlers that run are told to end. */
  async abandon(): Promise<void> {
    this.#stop.abort();
    this.#hang_up.abort();
    this.#ports.session.close();
    await Promise.all([this.#ports.delivery.stop(0), this.#done]);
  }

  /** Resolves when handlers that were told to end have done so. */
  idle(): Promise<void> {
    return this.#ports.delivery.idle();
  }

  /** Room that is worth a Get. */
  get #room_min(): number {
    const { topic, limits } = this.#ports;
    return Math.max(1, Math.floor(Math.min(topic.topic.batch_limit, limits.items_max) / 2));
  }

  /** None while suspects run: a Get that waits for items would delay their announcements. */
  get #room(): number {
    const { first } = this.#window;
    const fetched = placeOf(this.#next_cursor_id);
    // A new master may have gone back before the suspects. They cannot be acknowledged until they are fetched again.
    if (first !== null && first <= fetched && this.#ports.session.isolation.isSearching(first)) return 0;
    return this.#window.roomBehind(fetched);
  }

  get #activity(): Activity {
    if (!this.#window.empty) return 'busy';
    return this.#waits_in_vain < QUIET_GETS ? 'idle' : 'quiet';
  }

  async #run(): Promise<void> {
    while (!this.#stop.signal.aborted) {
      if (this.#room < this.#room_min) await this.#awaitRoom();
      else this.#stuck_cursor_id = null;
      if (this.#stop.signal.aborted) break;
      const wait_us = await this.#step();
      if (wait_us > 0) await this.#sleep(wait_us);
    }
  }

  /** Waits until the window has room, a suspect needs a Get, or a heartbeat is due. */
  async #awaitRoom(): Promise<void> {
    const { first } = this.#window;
    const isEnough = (): boolean => this.#room >= this.#room_min || this.#ports.session.has_announcement;
    const is_enough = await this.#progress(HEARTBEAT_MS, isEnough);
    const is_full = this.#window.roomBehind(placeOf(this.#next_cursor_id)) < this.#room_min;
    this.#stuck_cursor_id = !is_enough && is_full ? first : null;
  }

  /** One Get and all that follows from it; returns how long to wait before the next, in microseconds. */
  async #step(): Promise<number> {
    const { topic, session } = this.#ports;
    const queue_info = topic.queueInfoByQueue(this.queue.queue_id);
    if (queue_info === undefined) {
      session.beginGet();
      session.endGet({ ret: RetCode.RANGE_QUEUE, response: undefined }, false);
      consumer_events.get_fail.publish({ ...this.queue, ret: RetCode.RANGE_QUEUE });
      this.#ports.log('error', `queue ${queueKey(this.queue)} is not in the configuration; not served`);
      return UNKNOWN_QUEUE_US;
    }
    const batch_limit = topic.topic.batch_limit;
    if (this.#limit === 0) this.#limit = batch_limit;
    const limit = session.has_announcement ? 0 : Math.min(this.#limit, this.#room);
    const request = this.#makeGet(topic.topic.topic_id, limit, queue_info.delay);
    const activity = this.#activity;
    const asked_ms = this.#now_ms();
    consumer_events.get.publish({ limit, ...this.queue });
    // What is in flight is acknowledged behind this Get: it has to end, not to be cut off.
    const signal = activity === 'busy' ? this.#hang_up.signal : this.#stop.signal;
    const outcome = await this.#ports.poll(request, activity, signal);
    const { ret, response, waited } = outcome;
    const answered_ms = this.#now_ms();
    session.endGet(outcome, signal.aborted);
    if (response !== undefined && session.standby) {
      this.#adopt(response);
      this.#waits_in_vain = 0;
      return session.standby_ms < STANDBY_FIRST_MS ? STANDBY_FIRST_US : STANDBY_LATER_US;
    }
    this.#logGet(topic.topic.topic_id, ret, response);
    if (ret !== RetCode.OK || response === undefined) {
      consumer_events.get_fail.publish({ ...this.queue, ret });
      this.#waits_in_vain = 0;
      this.#limit = Math.max(1, Math.floor(this.#limit / 2));
      return queue_info.sleep_us_on_get_fail;
    }
    this.#limit = Math.min(batch_limit, this.#limit + Math.max(1, Math.floor(batch_limit / 10)));
    const { items } = response;
    // A Get with limit 0 returns no items, so it says nothing about the lag.
    if (limit > 0) this.#ports.observeLag(lagMs(response));
    consumer_events.get_succ.publish({ items: items.length, in_flight: this.#window.items, ...this.queue });
    this.#adopt(response);
    if (limit === 0) return 0;
    if (items.length === 0) {
      this.#waits_in_vain = waited && activity !== 'busy' ? this.#waits_in_vain + 1 : 0;
      return (waited ? 0 : queue_info.sleep_us_on_get_no_item) + queue_info.sleep_us_per_get;
    }
    this.#waits_in_vain = 0;
    this.#deliver(items, queue_info.drop_all !== 0, queue_info.handle_by_random_uin !== 0);
    const few = items.length < queue_info.get_size_too_small_threshold;
    const few_us = few ? queue_info.sleep_us_on_get_size_too_small : 0;
    // After few items it rests so that more gather. They did already while the Get waited.
    const waited_us = Math.min(few_us, Math.max(0, answered_ms - asked_ms) * 1000);
    const rest_us = queue_info.sleep_us_per_get + few_us - waited_us;
    // This one is not cut short.
    if (rest_us > 0) await this.#rest(rest_us, (ms) => this.#pause(ms));
    // What handlers do at once the next Get acknowledges. Where more waits they work while that is fetched.
    else if (items.length < limit) await nextTurn();
    // For so long handlers may still finish what the next Get is to acknowledge.
    return waited_us;
  }

  /** Takes the cursors over. A store that knows less starts further back, and so does this loop. */
  #adopt({ prev_cursor_id, next_cursor_id }: GetResponse): void {
    const { session } = this.#ports;
    // A standby gets no cursors. The process that serves the queue now gets the items that this one has not started.
    if (session.standby && !this.#window.empty) this.#startOver(BEFORE_ALL);
    session.isolation.acknowledged(placeOf(prev_cursor_id));
    this.#acknowledged_cursor_id = prev_cursor_id;
    this.#handled.restart(prev_cursor_id);
    this.#next_cursor_id = next_cursor_id;
    if (this.#finished_cursor_id === CURSOR_NONE || prev_cursor_id === CURSOR_NONE) {
      this.#finished_cursor_id = prev_cursor_id;
    }
    if (prev_cursor_id < this.#finished_cursor_id) this.#finished_cursor_id = prev_cursor_id;
    if (placeOf(prev_cursor_id) < this.#left_cursor_id) this.#startOver(placeOf(prev_cursor_id));
  }

  /**
   * Items come again that were done with. Those behind them come again, too, and are handled once more: else the newest item of a
   * key would not be its last. What was not begun is left to that.
   */
  #startOver(left_cursor_id: bigint): void {
    this.#ports.delivery.startOver();
    this.#window = new Window(this.#ports.limits);
    this.#left_cursor_id = left_cursor_id;
  }

  #makeGet(topic_id: number, limit: number, delay_s: number): Init<GetRequest> {
    const { consumer_group_id, store_id, queue_id } = this.queue;
    this.#advance();
    const handled_report = this.#handled.report;
    const { fence_token = 0n, session } = this.#ports;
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
      ...(handled_report === null ? {} : { handled_report }),
      ...(fence_token === 0n ? {} : { fence_token }),
    };
    if (delay_s <= 0) return request;
    // Only stores that do not know `delay_ms` use `atime`, and with it this machine's clock.
    const newest_ms = Date.now() - delay_s * 1000;
    const atime = BigInt(Math.floor(newest_ms / 1000));
    return { delay_ms: BigInt(delay_s * 1000), atime, atime_ms: newest_ms % 1000, ...request };
  }

  #logGet(topic_id: number, ret: number, response: GetResponse | undefined): void {
    const { consumer_group_id, store_id, queue_id } = this.queue;
    this.#ports.log(
      'info',
      `Dequeue ret ${ret} topic ${topic_id} consumer_group_id ${consumer_group_id} store_id ${store_id} ` +
        `queue_id ${queue_id} size ${response?.items.length ?? 0} ` +
        `prev_cursor_id ${response?.prev_cursor_id ?? this.#next_cursor_id} ` +
        `next_cursor_id ${response?.next_cursor_id ?? this.#next_cursor_id}`,
    );
  }

  #deliver(items: readonly DeliveredItem[], drop_all: boolean, keyless: boolean): void {
    const { isolation } = this.#ports.session;
    for (const item of items) {
      const crashes = isolation.crashesOf(item.cursor_id);
      if (crashes === 0) break;
      item.crashes = crashes;
    }
    const window = this.#window;
    const fresh = window.add(items);
    const wanted = fresh.filter((item) => {
      const passed_over = drop_all || this.#isSkipped(item);
      if (passed_over) window.finish(item.cursor_id, 'dropped');
      return !passed_over;
    });
    const skipped = fresh.length - wanted.length;
    if (skipped > 0) consumer_events.skip.publish({ items: skipped, drop_all, ...this.queue });
    this.#ports.delivery.deliver(wanted, keyless, ({ cursor_id }, outcome) => {
      window.finish(cursor_id, outcome);
      this.#onProgress?.();
    });
  }

  /** Items that are not for this group, and those that the configuration says to pass over, count as handled. */
  #isSkipped(item: DeliveredItem): boolean {
    if ((item.consumer_group_ids & this.#group_bit) === 0n) return true;
    return this.#ports.topic.isSkipped({
      uin: item.meta?.uin ?? 0n,
      pub_id: item.pub_id,
      consumer_group_id: this.queue.consumer_group_id,
      queue_id: this.queue.queue_id,
      handle_id: item.meta?.handle_id ?? 0,
    });
  }

  /** Moves up to where everything is done with. */
  #advance(): void {
    if (this.#next_cursor_id === CURSOR_NONE) return;
    const { first } = this.#window;
    // Nothing was ever acknowledged: what lies in front of the first item is not for this group.
    if (this.#finished_cursor_id === CURSOR_NONE && first !== null && first > 0n) this.#finished_cursor_id = first - 1n;
    const finished = this.#window.takeFinished(this.#next_cursor_id, this.#handled);
    if (finished !== null) {
      this.#finished_cursor_id = finished;
      this.#left_cursor_id = finished;
    }
    // What the store skipped behind the last item is acknowledged along with it.
    if (this.#window.empty) this.#finished_cursor_id = this.#next_cursor_id;
  }

  /** Acknowledges the finished items and ends the session, so that the store does not take this stop for a crash. */
  async #acknowledgeLast(): Promise<void> {
    const { topic_id } = this.#ports.topic.topic;
    const { may_hold } = this.#ports.session;
    const session_state = this.#ports.stopIsCrash?.() === true ? SessionState.SERVING : SessionState.LEAVING;
    const request = { ...this.#makeGet(topic_id, 0, 0), session_state };
    const acknowledged = this.#finished_cursor_id;
    if (!may_hold && (acknowledged === CURSOR_NONE || acknowledged === this.#acknowledged_cursor_id)) return;
    const { ret, response } = await this.#ports.get(request, AbortSignal.timeout(LAST_ACK_MS));
    this.#logGet(topic_id, ret, response);
  }

  /** Rests; not any longer than until the last item in flight is done with, which has to be acknowledged then. */
  #sleep(wait_us: number): Promise<void> {
    const had_items = !this.#window.empty;
    const { session } = this.#ports;
    const isEnough = (): boolean => (had_items && this.#window.empty) || session.has_announcement;
    return this.#rest(wait_us, (ms) => this.#progress(ms, isEnough));
  }

  /** Resolves to whether a stop ended the pause. */
  async #pause(wait_ms: number): Promise<boolean> {
    await pause(wait_ms, this.#stop.signal);
    return this.#stop.signal.aborted;
  }

  /** Splits a long pause by heartbeats. `wait` resolves to true if the pause ends early. */
  async #rest(wait_us: number, wait: (wait_ms: number) => Promise<boolean>): Promise<void> {
    let left_ms = this.#restMs(wait_us);
    for (; left_ms > HEARTBEAT_MS && this.#ports.session.serving; left_ms -= HEARTBEAT_MS) {
      if (await wait(HEARTBEAT_MS)) return;
      await this.#heartbeat(this.#stop.signal);
    }
    await wait(left_ms);
  }

  /** Waits until `isEnough` once items were done with, but no longer than `wait_ms`, nor beyond a stop. False: the time ran out. */
  async #progress(wait_ms: number, isEnough: () => boolean): Promise<boolean> {
    const enough = new AbortController();
    // A reason that is given costs nothing; without one an error is made, with its stack.
    const onStop = (): void => enough.abort(null);
    this.#stop.signal.addEventListener('abort', onStop, { once: true });
    let looks = false;
    const look = (): void => {
      looks = false;
      this.#advance();
      if (isEnough()) enough.abort(null);
    };
    // Once for all that is done in a row.
    const onProgress = (): void => {
      if (!looks) queueMicrotask(look);
      looks = true;
    };
    // Named first: V8 would put a literal that is assigned at once among the old objects (CONTRIBUTING.md).
    this.#onProgress = onProgress;
    look();
    await pause(this.#stop.signal.aborted ? 0 : wait_ms, enough.signal);
    this.#stop.signal.removeEventListener('abort', onStop);
    this.#onProgress = null;
    return enough.signal.aborted || this.#stop.signal.aborted;
  }

  /** How long a rest takes that begins now, in milliseconds: a pause of n takes n to 2n. */
  #restMs(pause_us: number): number {
    const wait_ms = (pause_us + this.#random() * pause_us) / 1000;
    consumer_events.pause.publish({ wait_ms, ...this.queue });
    return wait_ms;
  }
}

/** Age of the newest item of a reply. Only with a store that does not report it do the clients' clocks count. */
function lagMs({ items, session }: GetResponse): number {
  if (session !== undefined) return Number(session.lag_ms);
  const newest = items.at(-1);
  return newest === undefined ? 0 : Math.max(0, Date.now() - atimeMs(newest));
}

/** A cursor of the wire where it belongs among those of items: "none" lies before all. */
function placeOf(cursor_id: bigint): bigint {
  return cursor_id === CURSOR_NONE ? BEFORE_ALL : cursor_id;
}
