import { setMaxListeners } from 'node:events';
import { Backoff, type BackoffLimits, pause } from '../../common/backoff.js';
import { startTimer } from '../../common/timers.js';
import type { TopicConfig } from '../../config/topic.js';
import type { QItem } from '../../protocol/messages.js';
import { type AssignedQueue, type Log, queueKey } from '../assigned_queue.js';
import type { Outcome } from '../fetch/handling_counts.js';
import { type HandOver, RetryLine } from '../retry/retry_queue.js';
import type { DeliveredItem } from './consumed_item.js';
import type { Isolation } from './isolation.js';
import type { Handled } from './item_handling.js';
import { type LaneKey, Lanes, type Task } from './lanes.js';

/**
 * What a failed item means for the later ones of its key. `retry`: they go on, and it comes again from its retry queue.
 * `hold`: they wait until it succeeds or its chain is at its end; it is delivered again from where it is.
 */
export type OnError = 'retry' | 'hold';

/** Least wait before an item that holds its key is delivered again. */
const HOLD_BACKOFF: BackoffLimits = { first_ms: 100, longest_ms: 5_000 };

/** The lane that runs suspects in cursor order, so that each can be acknowledged before the next one starts. */
const SUSPECTS_LANE = 'suspects';
/** How long the other handlers wait for a poison item to reach its retry queue or the dead letters, in milliseconds. */
const POISON_WAIT_MS = 5_000;

/** What a delivery needs of the rest of the consumer. */
export interface DeliveryPorts {
  readonly topic: TopicConfig;
  readonly on_error: OnError;
  /** How many handlers of the queue run at the same time. */
  readonly handlers_concurrent_max: number;
  /** Whether items of this handle_id are handled together. */
  readonly inBatches: (handle_id: number) => boolean;
  /** Waits until rate limits let the items through; false if `signal` fired before. Never rejects. */
  readonly admit: (items: readonly QItem[], signal: AbortSignal) => boolean | Promise<boolean>;
  /** Handles items. Never rejects. */
  readonly handle: (items: readonly QItem[], signal: AbortSignal) => Promise<Handled>;
  readonly handOver: HandOver;
  readonly isolation: Isolation;
  readonly log: Log;
  /** Told when a handler hangs: its key is free only when its process is replaced, or when it has `ended` after all. */
  readonly onHung: (reason: string, ended: Promise<void>) => void;
}

/** Items that are handled together. */
interface Batch {
  readonly items: QItem[];
  readonly lane_keys: Set<LaneKey>;
}

/** Called when an item needs nothing any more. */
export type OnDone = (item: QItem, outcome: Outcome) => void;

/**
 * Brings fetched items of one queue to their handlers, those of one key one after the other, and sees to those that
 * fail. An item is done when its handler is done with it, or when it is in its next retry queue or a dead letter.
 */
export class Delivery {
  readonly #queue: AssignedQueue;
  readonly #ports: DeliveryPorts;
  readonly #lanes: Lanes;
  readonly #retries: RetryLine;
  /** Fires when the items that were delivered since the last one, and not begun, are not to be begun any more. */
  #halt = listenedTo(new AbortController());
  readonly #give_up = listenedTo(new AbortController());
  /** Items that were begun and are not done. */
  #busy = 0;
  #overran = false;
  #onIdle: (() => void)[] = [];

  constructor(queue: AssignedQueue, ports: DeliveryPorts) {
    this.#queue = queue;
    this.#ports = ports;
    this.#lanes = new Lanes(ports.handlers_concurrent_max);
    this.#retries = new RetryLine(ports.handOver, this.#give_up.signal);
  }

  /** Handlers that run now. */
  get running(): number {
    return this.#lanes.running;
  }

  /** Whether a stop cut off items that had been started. */
  get overran(): boolean {
    return this.#overran;
  }

  /** Whether as many handlers run as may. */
  get saturated(): boolean {
    return this.#lanes.running >= this.#ports.handlers_concurrent_max;
  }

  /** Begins none of the items that wait: they are delivered once more. */
  startOver(): void {
    // After a stop nothing is begun any more.
    if (this.#halt.signal.aborted) return;
    this.#halt.abort();
    this.#halt = listenedTo(new AbortController());
  }

  /** Hands items to their lanes, in their order. `keyless`: there are no keys. */
  deliver(items: readonly QItem[], keyless: boolean, onDone: OnDone): void {
    const open = new Map<number, Batch>();
    const enterBatch = (handle_id: number, { items: batch, lane_keys }: Batch): void => {
      open.delete(handle_id);
      // Batches of one handler come one after the other; only what holds its key comes again beside them.
      this.#enter(batch, keyless ? [...lane_keys] : [`handler ${handle_id}`, ...lane_keys], onDone);
    };
    let cursor_id = -1n;
    /** Of the item among those of its cursor: servers of the original give a whole Add the same. */
    let position = 0;
    for (const item of items) {
      position = item.cursor_id === cursor_id ? position + 1 : 0;
      cursor_id = item.cursor_id;
      const handle_id = item.meta?.handle_id ?? 0;
      const lane_key = (keyless ? null : keyOf(item)) ?? ownLane(cursor_id, position);
      // An earlier item of the key, for another handler, must not come behind this one.
      for (const [other, batch] of open)
        if (other !== handle_id && batch.lane_keys.has(lane_key)) enterBatch(other, batch);
      if (this.#ports.isolation.isSuspect(cursor_id)) {
        for (const [other, batch] of open) enterBatch(other, batch);
        const batch_lanes = this.#ports.inBatches(handle_id) && !keyless ? [`handler ${handle_id}`] : [];
        this.#enter([item], [SUSPECTS_LANE, lane_key, ...batch_lanes], onDone);
        continue;
      }
      if (!this.#ports.inBatches(handle_id)) {
        this.#enter([item], [lane_key], onDone);
        continue;
      }
      const batch = open.get(handle_id) ?? { items: [], lane_keys: new Set<LaneKey>() };
      open.set(handle_id, batch);
      batch.items.push(item);
      batch.lane_keys.add(lane_key);
    }
    for (const [handle_id, batch] of [...open]) enterBatch(handle_id, batch);
  }

  /**
   * Begins no further handler, and resolves when those that run are done, or when `grace_ms` milliseconds are over.
   */
  async stop(grace_ms: number): Promise<void> {
    this.#halt.abort();
    const timer = startTimer(() => {
      this.#overran ||= this.#busy > 0;
      this.#give_up.abort();
    }, grace_ms);
    await new Promise<void>((resolve) => {
      this.#give_up.signal.addEventListener('abort', () => resolve(), { once: true });
      void this.idle().then(resolve);
    });
    clearTimeout(timer);
    this.#give_up.abort();
  }

  /** Resolves when no handler runs any more, and nothing is handed over: after a stop, also those that were given up. */
  idle(): Promise<void> {
    return new Promise((resolve) => {
      if (this.#busy === 0) resolve();
      else this.#onIdle.push(resolve);
    });
  }

  #enter(items: readonly QItem[], lane_keys: readonly LaneKey[], onDone: OnDone): void {
    const { signal } = this.#halt;
    this.#lanes.enter(lane_keys, (task) => this.#serve(task, items, signal, onDone));
  }

  /** From the first delivery until the lanes may go on. */
  async #serve(task: Task, items: readonly QItem[], signal: AbortSignal, onDone: OnDone): Promise<void> {
    const { admit, handle, onHung, isolation } = this.#ports;
    const [first] = items;
    if (first === undefined) return;
    if (isolation.isPoison(first.cursor_id)) return this.#failPoison(first, signal, onDone);
    let backoff: Backoff | undefined;
    let open = items;
    while (open.length > 0 && !signal.aborted) {
      const admitted = admit(open, signal);
      if (admitted !== true && !(await admitted)) return;
      const turn = isolation.tryEnter(first.cursor_id) ? 'shared' : await isolation.enter(first.cursor_id, signal);
      if (turn === 'cancelled') return;
      if (turn === 'shared') this.#leaveSuspects(task);
      this.#busy += open.length;
      const handled = await handle(open, this.#give_up.signal);
      const failed = this.#settle(open, handled, onDone);
      if (turn === 'shared') isolation.leaveShared();
      else void isolation.leaveIsolated();
      if (handled.hung !== null) {
        onHung(`item ${open[0]?.cursor_id} of queue ${queueKey(this.#queue)}`, handled.hung);
        this.#leaveSuspects(task);
        // Which may be never.
        await handled.hung;
        return;
      }
      if (failed.length === 0) return;
      open = this.#ports.on_error === 'hold' ? this.#again(failed, onDone) : [];
      if (open.length === 0) return;
      backoff ??= new Backoff(HOLD_BACKOFF);
      // Other keys go on meanwhile.
      this.#lanes.keepOnly(task, lanesOf(open));
      await this.#lanes.rest(pause(Math.max(backoff.next(), this.#delayMs(open)), signal));
    }
  }

  /** Lets the next suspect start without waiting for this task. */
  #leaveSuspects(task: Task): void {
    if (task.lane_keys[0] === SUSPECTS_LANE) this.#lanes.keepOnly(task, new Set(task.lane_keys.slice(1)));
  }

  /** Fails an item that kills the process, without calling its handler. Each crash uses up one delivery of its retry chain. */
  async #failPoison(item: QItem, signal: AbortSignal, onDone: OnDone): Promise<void> {
    const { isolation, log } = this.#ports;
    // The item takes a turn so that no other suspect can kill the process before the item is acknowledged.
    const turn = await isolation.enter(item.cursor_id, signal);
    if (turn === 'cancelled') return;
    const crashes = Math.max(1, isolation.crashesOf(item.cursor_id));
    const failure = `the consumer process died in ${crashes} deliveries of this item, also when the item ran alone`;
    log('error', `item ${item.cursor_id} of queue ${queueKey(this.#queue)} failed: ${failure}`);
    const failed: DeliveredItem = { ...item, count: item.count + crashes - 1, crashes: 0, failure };
    this.#busy += 1;
    const handed_over = new AbortController();
    void this.#retry(failed, onDone).then(() => handed_over.abort());
    await pause(POISON_WAIT_MS, handed_over.signal);
    isolation.foundPoison();
    if (turn === 'shared') isolation.leaveShared();
    else await isolation.leaveIsolated();
  }

  /** Sees to items whose handler is done with them; returns those that failed. */
  #settle(items: readonly QItem[], { results, hung }: Handled, onDone: OnDone): QItem[] {
    const failed: QItem[] = [];
    for (const [position, item] of items.entries()) {
      if (results[position] === 'ERROR') failed.push(item);
      else onDone(item, 'handled');
    }
    this.#end(items.length - failed.length);
    if (failed.length === 0) return failed;
    // What hangs is handed over even if it ought to hold its key: the process that is replaced forgets its attempts.
    if (this.#ports.on_error === 'retry' || hung !== null) for (const item of failed) void this.#retry(item, onDone);
    else this.#end(failed.length);
    return failed;
  }

  async #retry(item: QItem, onDone: OnDone): Promise<void> {
    const outcome = await this.#retries.push(item);
    if (outcome !== null) onDone(item, outcome);
    this.#end(1);
  }

  /** Of items that hold their keys: those that are delivered once more. The others become dead letters. */
  #again(failed: readonly DeliveredItem[], onDone: OnDone): QItem[] {
    const again: QItem[] = [];
    for (const item of failed) {
      const { pub_id, count } = item;
      if (this.#ports.topic.queueInfoByCount(pub_id, count + 1) === undefined) {
        this.#busy += 1;
        void this.#retry(item, onDone);
      } else {
        const { failure: _, ...rest } = item;
        again.push({ ...rest, count: count + 1 });
      }
    }
    return again;
  }

  #delayMs(items: readonly QItem[]): number {
    const delays_s = items.map(({ pub_id, count }) => this.#ports.topic.queueInfoByCount(pub_id, count)?.delay ?? 0);
    return Math.max(...delays_s) * 1000;
  }

  #end(items: number): void {
    this.#busy -= items;
    if (this.#busy > 0) return;
    for (const resolve of this.#onIdle) resolve();
    this.#onIdle = [];
  }
}

/** Every handler that runs may listen. */
function listenedTo(controller: AbortController): AbortController {
  setMaxListeners(0, controller.signal);
  return controller;
}

/** The lane of an item without a key: its own, so that it never runs twice at the same time. */
function ownLane(cursor_id: bigint, position: number): LaneKey {
  return position === 0 ? -1 - Number(cursor_id) : `${cursor_id}/${position}`;
}

/** Where items may be: in the lanes of their keys, or in their own. */
function lanesOf(items: readonly QItem[]): ReadonlySet<LaneKey> {
  const lane_keys = new Set<LaneKey>();
  for (const item of items) {
    lane_keys.add(ownLane(item.cursor_id, 0));
    const lane_key = keyOf(item);
    if (lane_key !== null) lane_keys.add(lane_key);
  }
  return lane_keys;
}

/** The lane of an item's key; null if it has none. */
function keyOf({ meta }: QItem): LaneKey | null {
  const uin = meta?.uin ?? 0n;
  if (uin === 0n) return null;
  // Numbers are found faster; beyond 2^53 they are not exact.
  const number = Number(uin);
  return Number.isSafeInteger(number) ? number : String(uin);
}
