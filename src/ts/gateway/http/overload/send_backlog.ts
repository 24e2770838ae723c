/**
 * Keeps the unparsed sends for which a gateway has no CPU time yet, and decides which of them to refuse.
 *
 * Normally every send is started as soon as a turn of the event loop has time for it. Each queue's sends start in the
 * order of their arrival, and the queues alternate. There is no timer: only the arrival of a send can cause refusals. So
 * once a *burst* of sends has stopped arriving, all that still wait are served, however long that takes. An arrival
 * refuses up to two of the oldest sends of its own queue, if they are overdue. The state of the backlog says when:
 *
 * | State | A send is overdue after | A queue starts its next send |
 * |---|---|---|
 * | `burst`, the normal state | 2 s, or 5 s if the arriving send is the first of its connection | Always |
 * | `overload` | 100 ms | If it has fewer than 256 in progress |
 *
 * Each arrival sets the state before it refuses anything: `overload` if a send was refused in the last 3 s or the server
 * is short of connections, and `burst` otherwise. The state is the same for all queues. But the limit of 256 is checked
 * only when one of a queue's own sends arrives, starts or ends, so a change of the state reaches other queues late.
 *
 * While the server is busy accepting connections, an arrival neither sets the state nor refuses anything. The queue's next
 * ordinary arrival may refuse two more for each such one. It allows 5 s only if all of them were on new connections.
 *
 * Refusals never leave fewer than 32 sends in the whole backlog. They also spare a queue whose backlog is below the
 * average of the queues that have sends waiting or in progress, so a flood for one queue does not hit the others.
 *
 * A send for which the backlog has no memory is neither kept nor refused. It bypasses the backlog (see `add`).
 */
import type { TurnBudget } from '../../../common/throttling/turn_budget.js';

/** The times after which a waiting send is overdue. */
const WAIT_MS_MAX = { new_connections: 5_000, burst: 2_000, overload: 100 } as const;
/** An overload lasts for this long after a refusal. */
const OVERLOAD_MS = 3_000;
/** An arrival refuses up to this many overdue sends. With more than one, the backlog shrinks under a lasting overload. */
const REFUSALS_PER_ARRIVAL = 2;
/** Refusals leave at least this many sends. One slow turn can cause a backlog of this size without any overload. */
const SENDS_MIN = 32;
/** In an overload, a queue with this many sends in progress starts no more. They would only wait at a busy master. */
const RUNNING_MAX = 256;
/** Once the waiting sends occupy this much memory, `add` takes no further one that needs memory. */
const BYTES_MAX = 16 * 1024 * 1024;

/** A send that has not been parsed. If `add` takes it, the backlog calls one of its two functions, once. */
export interface BackloggedSend {
  /** The memory that it occupies. It is 0 if its bytes are still in the kernel. */
  readonly bytes: number;
  readonly arrived_ms: number;
  /** Whether it is the first request of its connection. */
  readonly is_first: boolean;
  /** Passes the send to the HTTP server. It must call `onEnd` once the send has its reply or has lost its connection. */
  readonly start: (onEnd: () => void) => void;
  readonly refuse: () => void;
}

/** What a backlog must know about its server. */
export interface ListenerState {
  /** Whether accepting connections needs this turn of the event loop. Refusals then wait for a later arrival. */
  readonly is_accepting: boolean;
  /** Whether clients can hardly get further connections. Each waiting send occupies one, so no burst may wait then. */
  readonly lacks_connections: boolean;
  /** Whether sends are about to take the last connections. New connections use this test, which is true less often. */
  readonly is_full_of_sends: boolean;
}

/** The sends of one queue. */
interface QueueBacklog {
  readonly name: string;
  /** Oldest first. A connection has at most one send here. */
  readonly sends: BackloggedSend[];
  /** The number of sends that have arrived since the last search for overdue ones. */
  arrivals: number;
  /** Whether one of those has come on a connection that was used before. */
  has_reuse: boolean;
  /** The number of sends that were started and have no reply yet. */
  running: number;
}

/** The waiting sends of one server, by queue. It starts them as CPU time allows, and refuses overdue ones. */
export class SendBacklog {
  readonly #budget: Pick<TurnBudget, 'defer'>;
  readonly #listener: ListenerState;
  /** The queues with waiting or running sends. */
  readonly #queues = new Map<string, QueueBacklog>();
  /** The queues that may start a send, in round-robin order. */
  readonly #ready = new Set<QueueBacklog>();
  /** The number of waiting sends of all queues, and their memory. */
  #count = 0;
  #bytes = 0;
  /** The number of deferred calls of `#startNext`. Each starts one send, whichever is next by then. */
  #tasks = 0;
  #refused_ms = Number.NEGATIVE_INFINITY;
  #state: 'burst' | 'overload' = 'burst';

  constructor(budget: Pick<TurnBudget, 'defer'>, listener: ListenerState) {
    this.#budget = budget;
    this.#listener = listener;
  }

  get is_empty(): boolean {
    return this.#count === 0;
  }

  /**
   * Refuses overdue sends of the queue `name`, and adds a send to it. Without memory for that send, it returns false
   * and calls neither of its functions. The caller then passes the send to the HTTP server like any other input.
   */
  add(name: string, send: BackloggedSend): boolean {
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
    // A burst of new connections gets more time. Accepting it takes seconds, so it looks like a lasting load.
    const burst_ms = has_reuse ? WAIT_MS_MAX.burst : WAIT_MS_MAX.new_connections;
    const listener = this.#listener;
    const lacks_connections = has_reuse ? listener.lacks_connections : listener.is_full_of_sends;
    const has_refused_lately = now_ms - this.#refused_ms < OVERLOAD_MS;
    this.#state = has_refused_lately || lacks_connections ? 'overload' : 'burst';
    // A queue with less than the average backlog is not the cause of the overload.
    if (queue.sends.length * this.#queues.size < this.#count) return;
    const wait_ms_max = this.#state === 'overload' ? WAIT_MS_MAX.overload : burst_ms;
    for (let left = refusals_max; left > 0; left -= 1) {
      const oldest = queue.sends[0];
      if (oldest === undefined || now_ms - oldest.arrived_ms <= wait_ms_max) return;
      this.#refused_ms = now_ms;
      this.#takeOldest(queue)?.refuse();
    }
  }

  /** Updates whether a queue may start a send, and defers a task for each waiting send. Call it after each change. */
  #schedule(queue: QueueBacklog): void {
    const { name, sends, running } = queue;
    if (sends.length === 0 && running === 0) this.#queues.delete(name);
    if (sends.length === 0 || (this.#state === 'overload' && running >= RUNNING_MAX)) {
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
    // The queue goes to the end of the order.
    this.#ready.delete(queue);
    this.#schedule(queue);
    send?.start(() => {
      queue.running -= 1;
      this.#schedule(queue);
    });
  };

  #takeOldest({ sends }: QueueBacklog): BackloggedSend | undefined {
    const send = sends.shift();
    if (send === undefined) return undefined;
    this.#count -= 1;
    this.#bytes -= send.bytes;
    return send;
  }
}
