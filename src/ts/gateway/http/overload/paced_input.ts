/**
 * Limits the time that a gateway spends on its clients' input in each turn of the event loop. A replica runs on the same
 * thread, and would lose its Paxos leases if clients could keep that thread busy.
 *
 * This file stands between a socket's native side and its readers, which are the HTTP server and the stream. It replaces
 * the socket's `push`, by which Node.js passes each read on, and its `_read`, by which the readers ask for more. Normally
 * the turn has time left, and a read goes to the readers at once. Otherwise the read is queued, the socket stops reading,
 * and a later turn passes the queued reads on in their order. Pacing itself never drops or refuses anything.
 *
 * A read that begins an HTTP or SQS send is offered to the load shedder instead, if the turn has no time left or other
 * sends are already waiting. The shedder later starts that send, or writes its refusal. Only a `flowing` socket offers
 * reads, so a send in a queued read is never shed.
 *
 * | State of a socket | Event | Action | Next state |
 * |---|---|---|---|
 * | `flowing` | A read, which the shedder takes | The socket keeps reading | `send_waiting` |
 * | `flowing` | Another read, with time left | Pass it on in slices | `flowing`, or `queued` if the time ends first |
 * | `flowing` | Another read, without time left | Queue it | `queued` |
 * | `queued`, `send_waiting` | A read | Queue it, and stop reading | Unchanged |
 * | `queued` | Its deferred task runs | Pass the oldest read on | `flowing` once the queue is empty |
 * | `send_waiting` | The shedder starts the send | Pass its read on | `queued` if reads remain, or `flowing` |
 * | `send_waiting` | The shedder refuses the send | Drop its bytes, also later ones | `queued` if reads remain, or `flowing` |
 *
 * The end of the input (the client's FIN) is queued like a read, so it never overtakes data. In any state, a socket
 * may also be stopped for a while because all sockets together have queued too much (`#stopAllIfFull`).
 */
import type { Socket } from 'node:net';
import { countTraffic } from '../../../common/gc/buffer_collector.js';
import type { TurnBudget } from '../../../common/throttling/turn_budget.js';
import type { LoadShedder, WaitingInput } from './load_shedder.js';

/** A read is passed on in slices of this size, because it may contain a thousand small requests. */
const SLICE_BYTES = 16 * 1024;
/** Once a server's sockets have queued this much in all, each of them stops reading and waits for a turn to resume. */
const QUEUED_BYTES_MAX = 8 * 1024 * 1024;

/** The bytes of one read, or null for the end of the input. */
type Read = Buffer | null;

type InputState = 'flowing' | 'queued' | 'send_waiting';

/** The native side of a socket. `socket.pause` would not stop its reads at once, and the readers call it too. */
interface Handle {
  reading: boolean;
  readStop(): void;
}

/** The sockets that have read the client's FIN. Pacing may still be delaying their `end` event. */
const ENDED = new WeakSet<Socket>();

/** Whether a client has closed its side of a connection, even if pacing has delayed the socket's `end` event. */
export function hasClientEnded(socket: Socket): boolean {
  return socket.destroyed || socket.readableEnded || ENDED.has(socket);
}

/** What the sockets of one server have in common. */
interface Pacing {
  /** Measures the time that the current turn has used, and runs deferred tasks in later turns, oldest first. */
  readonly budget: TurnBudget;
  readonly shedder: LoadShedder | undefined;
  readonly onBug: (error: unknown) => void;
  /** A socket calls this after it has queued a read. */
  readonly onQueued: () => void;
  /** The size of all queued reads. The first read of a send in the shedder does not count. */
  queued_bytes: number;
}

/** Paces the input of the sockets of one server. */
export class PacedInput {
  readonly #pacing: Pacing;
  /** The open sockets, except those that `#stopAllIfFull` has stopped. */
  readonly #reading = new Set<Socket>();

  /** If a reader throws, its connection ends and `onBug` gets the error. The process continues. */
  constructor(onBug: (error: unknown) => void, budget: TurnBudget, shedder?: LoadShedder) {
    this.#pacing = { budget, shedder, onBug, onQueued: () => this.#stopAllIfFull(), queued_bytes: 0 };
  }

  /** Begins to pace a socket. Call this after the HTTP server has taken it. */
  add(socket: Socket): void {
    const input = new SocketInput(socket, this.#pacing);
    this.#pacing.shedder?.add(socket);
    socket.push = input.onRead;
    socket._read = input.readUnlessQueued;
    // The HTTP parser reads from the native side directly until the socket gets a listener.
    socket.on('data', ignore).off('data', ignore);
    this.#reading.add(socket);
    socket.once('close', () => this.#reading.delete(socket));
  }

  /**
   * A socket stops after one queued read, but thousands of sockets could each queue one. Above the limit, this method
   * therefore also stops the sockets that have queued nothing. Each starts again behind the reads that are queued now,
   * whatever the total is by then, or earlier if its readers ask for more.
   */
  #stopAllIfFull(): void {
    if (this.#pacing.queued_bytes <= QUEUED_BYTES_MAX) return;
    for (const socket of this.#reading) {
      const handle: Handle | null = Reflect.get(socket, '_handle');
      if (handle?.reading !== true) continue;
      handle.reading = false;
      handle.readStop();
      this.#reading.delete(socket);
      this.#pacing.budget.defer(() => {
        if (socket.destroyed) return;
        this.#reading.add(socket);
        socket._read(0);
      });
    }
  }
}

/** The input of one socket. The table at the top of this file has its states. */
class SocketInput implements WaitingInput {
  readonly #socket: Socket;
  readonly #pacing: Pacing;
  /** The socket's own methods, which this class has replaced. */
  readonly #plainPush: Socket['push'];
  readonly #plainRead: Socket['_read'];
  /** The reads that wait for a turn, oldest first. */
  readonly #queue: Read[] = [];
  /** The first read of the send that waits in the shedder. It is older than everything in `#queue`. */
  #send: Buffer | undefined;
  /** How many further bytes belong to a refused send, and must be dropped. */
  #bytes_to_drop = 0;

  constructor(socket: Socket, pacing: Pacing) {
    this.#socket = socket;
    this.#pacing = pacing;
    this.#plainPush = socket.push;
    this.#plainRead = socket._read;
  }

  get #state(): InputState {
    if (this.#send !== undefined) return 'send_waiting';
    return this.#queue.length > 0 ? 'queued' : 'flowing';
  }

  /** Takes a read from the native side, and returns whether the socket may read further. Node.js stops it otherwise. */
  readonly onRead = (read: Read): boolean => {
    const { budget, shedder, onQueued } = this.#pacing;
    if (read === null) ENDED.add(this.#socket);
    else countTraffic(read.length);
    if (this.#state !== 'flowing') {
      this.#enqueue(read);
      onQueued();
      return false;
    }
    // Unlike `hasTimeLeft`, this is also false while deferred tasks wait, so that a new read does not overtake them.
    const has_time = budget.hasTime();
    if ((!has_time || shedder?.has_backlog) && this.#offerToShedder(read)) return true;
    if (has_time) {
      const may_read = this.#pass(read);
      if (this.#queue.length === 0) return may_read;
    } else {
      this.#enqueue(read);
    }
    this.#scheduleQueue();
    onQueued();
    return false;
  };

  /** The readers call this when they want more. A socket reads again once its queue is empty. */
  readonly readUnlessQueued = (size: number): void => {
    const socket = this.#socket;
    if (this.#queue.length === 0 && !ENDED.has(socket) && !socket.destroyed) this.#plainRead.call(socket, size);
  };

  /** The shedder calls this to start the waiting send. */
  readonly resume = (): void => {
    const send = this.#send;
    this.#send = undefined;
    if (send !== undefined) this.#pass(send);
    this.#scheduleQueue();
  };

  /** The shedder calls this after a refusal. `bytes` is the size of the whole send, including its first read. */
  skip(bytes: number): void {
    this.#bytes_to_drop = bytes;
    this.resume();
  }

  /** Returns whether the shedder has taken the read. A read that begins with the rest of a refused send is not offered. */
  #offerToShedder(read: Read): boolean {
    if (read === null || this.#bytes_to_drop > 0) return false;
    if (this.#pacing.shedder?.takeSend(this.#socket, read, this)) this.#send = read;
    return this.#send !== undefined;
  }

  #enqueue(read: Read): void {
    this.#queue.push(read);
    this.#pacing.queued_bytes += read?.length ?? 0;
  }

  /** Defers one task. Each task passes one read, so that the sockets alternate. */
  #scheduleQueue(): void {
    if (this.#queue.length > 0) this.#pacing.budget.defer(this.#passOldest);
  }

  readonly #passOldest = (): void => {
    const read = this.#queue.shift() ?? null;
    this.#pacing.queued_bytes -= read?.length ?? 0;
    this.#pass(read);
    this.#scheduleQueue();
  };

  /**
   * Gives a read to the readers, and returns whether the socket may read further. If the turn's time ends between two
   * slices, the rest returns to the front of the queue, and the caller must schedule the queue.
   */
  #pass(read: Read): boolean {
    if (read === null) return this.#push(null);
    const dropped = Math.min(this.#bytes_to_drop, read.length);
    this.#bytes_to_drop -= dropped;
    if (dropped === read.length) {
      // The readers have got nothing, so they will not ask for more.
      this.readUnlessQueued(0);
      return true;
    }
    let rest = dropped === 0 ? read : read.subarray(dropped);
    while (rest.length > SLICE_BYTES && !this.#socket.destroyed) {
      this.#push(rest.subarray(0, SLICE_BYTES));
      rest = rest.subarray(SLICE_BYTES);
      if (this.#pacing.budget.hasTimeLeft()) continue;
      this.#queue.unshift(rest);
      this.#pacing.queued_bytes += rest.length;
      return false;
    }
    return this.#push(rest);
  }

  /** The readers run inside this call, so parsing and the start of each request count as the turn's time. */
  #push(read: Read): boolean {
    const socket = this.#socket;
    if (socket.destroyed) return false;
    try {
      this.#pacing.shedder?.noteInput(socket);
      return this.#plainPush.call(socket, read);
    } catch (error) {
      socket.destroy();
      this.#pacing.onBug(error);
      return false;
    }
  }
}

function ignore(): void {}
