import type { QueueTarget, WatchRequest, WatchResponse } from '../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../protocol/queues/errors.js';
import { PUB_PARTITIONS_MAX, RECEIVE_WAIT_MS_MAX } from '../../../protocol/queues/limits.js';
import type { RpcCaller } from '../../../rpc/server/connection.js';
import type { CommandTarget, QueueContext } from '../context.js';
import type { Partition } from '../leases/partition.js';
import type { RateLimits } from './rate_limits.js';

/** After it has woken one watcher, the store gives that watcher this long to lease before it wakes the next. */
const TURN_MS = 20;

interface Watcher {
  readonly queue_ids: readonly number[];
  /** When the sender began to wait, by the local monotonic clock. */
  readonly since_ms: number;
  /** Whether it is a Lease request, which needs no round trip to lease once it is woken. */
  readonly is_lease: boolean;
  readonly answer: (available: number[]) => void;
}

/** The watchers of one group of one queue. */
interface Line {
  readonly queue_uid: number;
  readonly group_id: number;
  /** The longest-waiting watcher comes first. */
  readonly watchers: Watcher[];
  /** Whether a woken watcher has the turn. */
  has_turn: boolean;
  /** Cancels the timer that ends the turn or the wait for a rate limit. */
  cancelTimer: (() => void) | null;
}

/**
 * The Watch method: long polls that end when a group has messages to lease. A watch leases nothing, so a client that
 * disappears costs no attempt. Watchers are woken one at a time, longest-waiting first. Every replica holds watches,
 * but reports only the partitions that it leads, so a watch outlasts a failover.
 */
export class Watches {
  readonly #context: QueueContext;
  readonly #rates: RateLimits;
  /** By queue uid and group id. */
  readonly #lines = new Map<number, Map<number, Line>>();
  #count = 0;
  #is_closed = false;

  constructor(context: QueueContext, rates: RateLimits) {
    this.#context = context;
    this.#rates = rates;
  }

  /** The number of watches in progress. */
  get count(): number {
    return this.#count;
  }

  /** Handles a Watch request. The reply is empty if the time is up. */
  watch(target: QueueTarget, request: WatchRequest, caller: RpcCaller): Promise<WatchResponse> {
    const { wait_limits } = this.#context.options;
    const { queue_ids, wait_ms, waited_ms } = request;
    checkInteger('wait_ms', wait_ms, 1, RECEIVE_WAIT_MS_MAX);
    checkInteger('waited_ms', waited_ms, 0);
    checkInteger('the number of partitions', queue_ids.length, 1, PUB_PARTITIONS_MAX);
    checkArgument(Math.min(...queue_ids) >= 0, 'a partition number cannot be negative');
    if (this.#is_closed) throw new QueueError('unavailable', 'this replica is stopping');
    if (this.#count >= wait_limits.waits_max) {
      throw new QueueError('overloaded', `this replica already has ${wait_limits.waits_max} watches`);
    }
    return this.#wait(target, request, caller, false);
  }

  /** Lets a Lease request wait among the watchers. Resolves to whether messages are ready or about to be stored. */
  async waitToLease(target: QueueTarget, wait_ms: number, caller: RpcCaller): Promise<boolean> {
    if (this.#is_closed || this.#count >= this.#context.options.wait_limits.waits_max) return false;
    const { available } = await this.#wait(
      target,
      { queue_ids: [target.queue_id], wait_ms, waited_ms: 0 },
      caller,
      true,
    );
    return available.length > 0;
  }

  /**
   * Wakes the Lease requests whose turn it is, right after a send has been proposed. Their commands then share its
   * Paxos instance, so the delivery waits for one commit instead of two.
   */
  sendProposed({ queue, queue_id, groups }: Partition): void {
    for (const line of this.#lines.get(queue.queue_uid)?.values() ?? []) {
      const [next] = line.watchers;
      const is_due = !line.has_turn && next?.is_lease === true && next.queue_ids.includes(queue_id);
      if (is_due && groups.get(line.group_id)?.entry.paused === false) this.#wake(line, next, [1]);
    }
  }

  /** An upper bound on the messages that a group can lease from a partition now. The caller checks mastership. */
  available(target: Required<CommandTarget>): number {
    const partition = this.#context.find(target);
    const group = partition?.groups.get(target.group_id);
    if (partition === undefined || group === undefined || this.#rates.throttledMs(group) > 0) return 0;
    return this.#context.memory.available(partition, group);
  }

  /** Wakes the watchers of a queue whose partitions have changed. */
  changed(queue_uid: number): void {
    for (const line of this.#lines.get(queue_uid)?.values() ?? []) this.#wakeNext(line);
  }

  /** Checks all watches again, after this replica has become the master of some partitions. */
  recheck(): void {
    for (const queue_uid of this.#lines.keys()) this.changed(queue_uid);
  }

  /** Ends the turn of a woken watcher, because a Lease request for its group has finished. */
  leaseFinished({ queue_uid, group_id }: QueueTarget): void {
    const line = this.#lines.get(queue_uid)?.get(group_id);
    if (line !== undefined) this.#resume(line);
  }

  /** Ends all watches, and refuses new ones. */
  close(): void {
    this.#is_closed = true;
    for (const line of [...this.#lines.values()].flatMap((lines) => [...lines.values()])) {
      for (const { answer } of [...line.watchers]) answer([]);
      this.#resume(line);
    }
  }

  #wait(
    target: QueueTarget,
    { queue_ids, wait_ms, waited_ms }: Omit<WatchRequest, 'target'>,
    caller: RpcCaller,
    is_lease: boolean,
  ): Promise<WatchResponse> {
    const { environment, wait_limits } = this.#context.options;
    return new Promise((resolve) => {
      const line = this.#lineOf(target);
      const answer = (available: number[]): void => {
        const index = line.watchers.indexOf(watcher);
        if (index === -1) return;
        line.watchers.splice(index, 1);
        this.#count -= 1;
        cancelTimeout();
        unsubscribe();
        this.#removeIfIdle(line);
        resolve({ available });
      };
      const watcher = { queue_ids, since_ms: environment.monotonic_ms() - waited_ms, is_lease, answer };
      const cancelTimeout = environment.after(Math.min(wait_ms, wait_limits.wait_max_ms), () => answer([]));
      const unsubscribe = caller.onGone(() => answer([]));
      line.watchers.splice(line.watchers.findLastIndex(({ since_ms }) => since_ms <= watcher.since_ms) + 1, 0, watcher);
      this.#count += 1;
      this.#wakeNext(line);
    });
  }

  #wake(line: Line, watcher: Watcher, available: number[]): void {
    line.has_turn = true;
    this.#resumeAfter(line, TURN_MS);
    watcher.answer(available);
  }

  #wakeNext(line: Line): void {
    if (line.has_turn) return;
    const { queue_uid, group_id } = line;
    const known = new Map<number, number>();
    let throttled_ms = Number.POSITIVE_INFINITY;
    const availableIn = (queue_id: number): number => {
      const target = { queue_uid, queue_id, group_id };
      const partition = this.#context.find(target);
      const group = partition?.groups.get(group_id);
      const paxos_group = this.#context.paxosGroupOf(target);
      const is_deleted =
        partition === undefined
          ? this.#context.state(paxos_group).isClosed(queue_uid)
          : group === undefined && group_id <= partition.queue.last_group_id;
      // A watcher of a deleted queue or group is woken, so that its Lease request tells it the reason.
      const count = is_deleted ? 1 : this.available(target);
      const wait_ms = group === undefined ? 0 : this.#rates.throttledMs(group);
      if (wait_ms > 0) throttled_ms = Math.min(throttled_ms, wait_ms);
      const reported = count > 0 && this.#context.leads(paxos_group) ? count : 0;
      known.set(queue_id, reported);
      return reported;
    };
    for (const watcher of line.watchers) {
      const available = watcher.queue_ids.map((queue_id) => known.get(queue_id) ?? availableIn(queue_id));
      if (available.every((count) => count === 0)) continue;
      this.#wake(line, watcher, available);
      return;
    }
    if (throttled_ms < Number.POSITIVE_INFINITY) this.#resumeAfter(line, Math.ceil(throttled_ms));
    this.#removeIfIdle(line);
  }

  #resumeAfter(line: Line, delay_ms: number): void {
    line.cancelTimer?.();
    line.cancelTimer = this.#context.options.environment.after(delay_ms, () => this.#resume(line));
  }

  #resume(line: Line): void {
    line.cancelTimer?.();
    line.cancelTimer = null;
    line.has_turn = false;
    this.#wakeNext(line);
  }

  #lineOf({ queue_uid, group_id }: QueueTarget): Line {
    const lines = this.#lines.get(queue_uid) ?? new Map<number, Line>();
    const line = lines.get(group_id) ?? { queue_uid, group_id, watchers: [], has_turn: false, cancelTimer: null };
    this.#lines.set(queue_uid, lines.set(group_id, line));
    return line;
  }

  #removeIfIdle({ queue_uid, group_id, watchers, has_turn, cancelTimer }: Line): void {
    if (watchers.length > 0 || has_turn) return;
    cancelTimer?.();
    const lines = this.#lines.get(queue_uid);
    lines?.delete(group_id);
    if (lines?.size === 0) this.#lines.delete(queue_uid);
  }
}
