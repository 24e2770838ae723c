/** Holds the sends for which a gateway has no CPU time yet, and refuses the excess of a lasting overload. */
import type { TurnBudget } from '../../../common/throttling/turn_budget.js';

/** How long a send may wait while further ones arrive: only on new connections, in any other burst, and in an overload. */
const WAIT_MS_MAX = { new_connections: 5_000, burst: 2_000, overload: 100 } as const;
/** An overload lasts for this long after a refusal. */
const OVERLOAD_MS = 3_000;
/** An arrival displaces up to this many overdue sends. So a backlog shrinks, but a burst that has ended is served whole. */
const REFUSALS_PER_ARRIVAL = 2;
/** So few sends only wait for the next turn, however long that takes. */
const SENDS_MIN = 32;
/** In an overload, a queue has at most this many sends in progress. More would only wait at a master that is busy too. */
const RUNNING_MAX = 256;
const BYTES_MAX = 16 * 1024 * 1024;

/** A send that has not been parsed. The backlog calls one of its two functions, once. */
export interface HeldSend {
  readonly bytes: number;
  readonly arrived_ms: number;
  /** Whether it is the first request of its connection. */
  readonly is_first: boolean;
  /** It must call `onEnd` once the send has its reply or has lost its connection. */
  readonly start: (onEnd: () => void) => void;
  readonly refuse: () => void;
}

/** What a backlog must know about its server. */
export interface ListenerState {
  /** Whether new connections need this turn of the event loop, so that even refusals must wait. */
  readonly is_accepting: boolean;
  /** Each waiting send occupies a connection, so no burst may wait while clients cannot get further ones. */
  readonly lacks_connections: boolean;
  /** Whether the sends of new connections are about to take the last ones, so that even such a burst may not wait. */
  readonly is_full_of_sends: boolean;
}

interface QueueBacklog {
  readonly name: string;
  /** Oldest first. A connection has at most one send here. */
  readonly sends: HeldSend[];
  /** The sends that have arrived since the last search for overdue ones. */
  arrivals: number;
  /** Whether one of those has come on a connection that was used before. */
  has_reuse: boolean;
  running: number;
}

/** The queues take turns, so that only those with more than their share of the sends get refusals. */
export class SendBacklog {
  readonly #budget: Pick<TurnBudget, 'defer'>;
  readonly #listener: ListenerState;
  /** The queues with waiting or running sends. */
  readonly #queues = new Map<string, QueueBacklog>();
  /** The queues that may start a send, in the order of their turns. */
  readonly #ready = new Set<QueueBacklog>();
  #count = 0;
  #bytes = 0;
  /** The calls of `#startNext` that wait in the budget. A refused send leaves its call to a later one. */
  #tasks = 0;
  #refused_ms = Number.NEGATIVE_INFINITY;
  #is_overloaded = false;

  constructor(budget: Pick<TurnBudget, 'defer'>, listener: ListenerState) {
    this.#budget = budget;
    this.#listener = listener;
  }

  get is_empty(): boolean {
    return this.#count === 0;
  }

  /** Takes a send, and refuses overdue ones of its queue. Returns false if it has no memory for the send. */
  add(name: string, send: HeldSend): boolean {
    const queue = this.#queues.get(name) ?? { name, sends: [], arrivals: 0, has_reuse: false, running: 0 };
    this.#queues.set(name, queue);
    queue.arrivals += 1;
    queue.has_reuse ||= !send.is_first;
    if (!this.#listener.is_accepting) this.#refuseOverdue(queue, send.arrived_ms);
    const has_room = send.bytes === 0 || this.#bytes < BYTES_MAX;
    if (has_room) {
      queue.sends.push(send);
      this.#count += 1;
      this.#bytes += send.bytes;
    }
    this.#schedule(queue);
    return has_room;
  }

  #refuseOverdue(queue: QueueBacklog, now_ms: number): void {
    const refusals_max = Math.min(REFUSALS_PER_ARRIVAL * queue.arrivals, this.#count - SENDS_MIN);
    const { has_reuse } = queue;
    queue.arrivals = 0;
    queue.has_reuse = false;
    // A single burst of connections takes seconds to accept, so its sends only seem to keep arriving.
    const burst_ms = has_reuse ? WAIT_MS_MAX.burst : WAIT_MS_MAX.new_connections;
    const listener = this.#listener;
    const lacks_connections = has_reuse ? listener.lacks_connections : listener.is_full_of_sends;
    this.#is_overloaded = now_ms - this.#refused_ms < OVERLOAD_MS || lacks_connections;
    // A queue with less than the average backlog is not the cause of the overload.
    if (queue.sends.length * this.#queues.size < this.#count) return;
    const wait_ms_max = this.#is_overloaded ? WAIT_MS_MAX.overload : burst_ms;
    for (let left = refusals_max; left > 0; left -= 1) {
      const oldest = queue.sends[0];
      if (oldest === undefined || now_ms - oldest.arrived_ms <= wait_ms_max) return;
      this.#refused_ms = now_ms;
      this.#takeOldest(queue)?.refuse();
    }
  }

  /** Call this after each change of a queue. */
  #schedule(queue: QueueBacklog): void {
    const { name, sends, running } = queue;
    if (sends.length === 0 && running === 0) this.#queues.delete(name);
    if (sends.length === 0 || (this.#is_overloaded && running >= RUNNING_MAX)) {
      this.#ready.delete(queue);
      return;
    }
    this.#ready.add(queue);
    for (; this.#tasks < this.#count; this.#tasks += 1) this.#budget.defer(this.#startNext);
  }

  readonly #startNext = (): void => {
    this.#tasks -= 1;
    const [queue] = this.#ready;
    if (queue === undefined) return;
    const send = this.#takeOldest(queue);
    queue.running += 1;
    this.#ready.delete(queue);
    this.#schedule(queue);
    send?.start(() => {
      queue.running -= 1;
      this.#schedule(queue);
    });
  };

  #takeOldest({ sends }: QueueBacklog): HeldSend | undefined {
    const send = sends.shift();
    if (send === undefined) return undefined;
    this.#count -= 1;
    this.#bytes -= send.bytes;
    return send;
  }
}
