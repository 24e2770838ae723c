/**
 * Limits the time per turn of the event loop that goes into the input of a gateway's clients, because a replica on the
 * same thread must renew its leases. It works below HTTP and the stream, and so covers everything that a read starts.
 */
import type { Socket } from 'node:net';
import { countTraffic } from '../../../common/throttling/buffer_collector.js';
import type { TurnBudget } from '../../../common/throttling/turn_budget.js';
import type { HeldInput, LoadShedder } from './load_shedder.js';

/** A read is passed on in slices of this size, because it may hold a thousand small requests. */
const SLICE_BYTES = 16 * 1024;
/** With this much input waiting, all sockets stop reading, and take turns to start again. */
const HELD_BYTES_MAX = 8 * 1024 * 1024;

/** The native side of a socket. `pause` does not stop its reads, and belongs to the protocol's own backpressure. */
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

/** What the sockets of one server share. */
interface Pacing {
  readonly budget: TurnBudget;
  readonly shedder: LoadShedder | undefined;
  readonly onBug: (error: unknown) => void;
  /** Is told when a read has had to wait. */
  readonly onHeld: () => void;
  held_bytes: number;
}

/** Paces the input of the sockets of one server. */
export class PacedInput {
  readonly #pacing: Pacing;
  /** The sockets that are not waiting for their turn to read again. */
  readonly #reading = new Set<Socket>();

  /** An error that a socket's input causes ends that connection, and not the process. It goes to `onBug`. */
  constructor(onBug: (error: unknown) => void, budget: TurnBudget, shedder?: LoadShedder) {
    this.#pacing = { budget, shedder, onBug, onHeld: () => this.#stopAllIfFull(), held_bytes: 0 };
  }

  /** Call this after the HTTP server has taken the socket. */
  add(socket: Socket): void {
    const input = new SocketInput(socket, this.#pacing);
    this.#pacing.shedder?.add(socket);
    socket.push = input.onRead;
    socket._read = input.readUnlessHeld;
    // The HTTP parser reads from the native side directly until the socket gets a listener.
    socket.on('data', ignore).off('data', ignore);
    this.#reading.add(socket);
    socket.once('close', () => this.#reading.delete(socket));
  }

  #stopAllIfFull(): void {
    if (this.#pacing.held_bytes <= HELD_BYTES_MAX) return;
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

/** Stands between the native side of a socket and its readers. */
class SocketInput implements HeldInput {
  readonly #socket: Socket;
  readonly #pacing: Pacing;
  readonly #plainPush: Socket['push'];
  readonly #plainRead: Socket['_read'];
  /** The reads that wait, and null for the end of the input. */
  readonly #held: (Buffer | null)[] = [];
  /** The first read of a send that waits in the shedder. It precedes `#held`. */
  #send: Buffer | undefined;
  /** The bytes of a refused send that are yet to be dropped. */
  #skipped_bytes = 0;

  constructor(socket: Socket, pacing: Pacing) {
    this.#socket = socket;
    this.#pacing = pacing;
    this.#plainPush = socket.push;
    this.#plainRead = socket._read;
  }

  /** Returns whether the socket may read further. If not, it starts again when it has got the held bytes. */
  readonly onRead = (bytes: Buffer | null): boolean => {
    const { budget, shedder, onHeld } = this.#pacing;
    if (bytes === null) ENDED.add(this.#socket);
    else countTraffic(bytes.length);
    const is_waiting = this.#held.length > 0 || this.#send !== undefined;
    const has_time = !is_waiting && budget.hasTime();
    if (!is_waiting && (!has_time || shedder?.has_backlog) && this.#holdSend(bytes)) return true;
    if (has_time) {
      const may_read = this.#pass(bytes);
      if (this.#held.length === 0) return may_read;
    } else {
      this.#held.push(bytes);
      this.#pacing.held_bytes += bytes?.length ?? 0;
    }
    if (!is_waiting) this.#deferHeld();
    onHeld();
    return false;
  };

  readonly readUnlessHeld = (size: number): void => {
    const socket = this.#socket;
    if (this.#held.length === 0 && !ENDED.has(socket) && !socket.destroyed) this.#plainRead.call(socket, size);
  };

  readonly resume = (): void => {
    const bytes = this.#send;
    this.#send = undefined;
    if (bytes !== undefined) this.#pass(bytes);
    this.#deferHeld();
  };

  skip(bytes: number): void {
    this.#skipped_bytes = bytes;
    this.resume();
  }

  #holdSend(bytes: Buffer | null): boolean {
    if (bytes === null || this.#skipped_bytes > 0) return false;
    if (this.#pacing.shedder?.hold(this.#socket, bytes, this)) this.#send = bytes;
    return this.#send !== undefined;
  }

  #deferHeld(): void {
    if (this.#held.length > 0) this.#pacing.budget.defer(this.#passHeld);
  }

  readonly #passHeld = (): void => {
    const bytes = this.#held.shift() ?? null;
    this.#pacing.held_bytes -= bytes?.length ?? 0;
    this.#pass(bytes);
    this.#deferHeld();
  };

  /** Returns whether the socket may read further. */
  #pass(bytes: Buffer | null): boolean {
    if (bytes === null) return this.#push(null);
    const skipped = Math.min(this.#skipped_bytes, bytes.length);
    this.#skipped_bytes -= skipped;
    if (skipped === bytes.length) {
      // The readers have got nothing, so they will not ask for more.
      this.readUnlessHeld(0);
      return true;
    }
    let rest = skipped === 0 ? bytes : bytes.subarray(skipped);
    while (rest.length > SLICE_BYTES && !this.#socket.destroyed) {
      this.#push(rest.subarray(0, SLICE_BYTES));
      rest = rest.subarray(SLICE_BYTES);
      if (this.#pacing.budget.hasTimeLeft()) continue;
      this.#held.unshift(rest);
      this.#pacing.held_bytes += rest.length;
      return false;
    }
    return this.#push(rest);
  }

  #push(bytes: Buffer | null): boolean {
    const socket = this.#socket;
    if (socket.destroyed) return false;
    try {
      this.#pacing.shedder?.noteInput(socket);
      return this.#plainPush.call(socket, bytes);
    } catch (error) {
      socket.destroy();
      this.#pacing.onBug(error);
      return false;
    }
  }
}

function ignore(): void {}
