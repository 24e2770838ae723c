/**
 * Limits the time per turn of the event loop that goes into the input of a gateway's clients, because a replica on the
 * same thread must renew its leases. It works below HTTP and the stream, and so covers everything that a read starts.
 */
import type { Socket } from 'node:net';
import { countTraffic } from '../../common/throttling/buffer_collector.js';
import { REQUESTS_MS_MAX, TurnBudget } from '../../common/throttling/turn_budget.js';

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

/** Paces the input of the sockets of one server. */
export class PacedInput {
  readonly #onBug: (error: unknown) => void;
  readonly #budget: TurnBudget;
  /** The sockets that are not waiting for their turn to read again. */
  readonly #reading = new Set<Socket>();
  #held_bytes = 0;

  /** An error that a socket's input causes ends that connection, and not the process. It goes to `onBug`. */
  constructor(onBug: (error: unknown) => void, budget: TurnBudget = new TurnBudget(REQUESTS_MS_MAX)) {
    this.#onBug = onBug;
    this.#budget = budget;
  }

  /** Call this after the HTTP server has taken the socket. */
  add(socket: Socket): void {
    const budget = this.#budget;
    const [plainPush, read] = [socket.push.bind(socket), socket._read.bind(socket)];
    const push = (bytes: Buffer | null): boolean => {
      try {
        return plainPush(bytes);
      } catch (error) {
        socket.destroy();
        this.#onBug(error);
        return false;
      }
    };
    /** The reads that wait, and null for the end of the input. */
    const held: (Buffer | null)[] = [];
    /** Returns whether the socket may read further. */
    const pass = (bytes: Buffer | null): boolean => {
      let rest = bytes;
      while (rest !== null && rest.length > SLICE_BYTES && !socket.destroyed) {
        push(rest.subarray(0, SLICE_BYTES));
        rest = rest.subarray(SLICE_BYTES);
        if (budget.hasTimeLeft()) continue;
        held.unshift(rest);
        this.#held_bytes += rest.length;
        return false;
      }
      return !socket.destroyed && push(rest);
    };
    const passHeld = (): void => {
      const bytes = held.shift() ?? null;
      this.#held_bytes -= bytes?.length ?? 0;
      pass(bytes);
      if (held.length > 0) budget.defer(passHeld);
    };
    const onRead = (bytes: Buffer | null): boolean => {
      const is_waiting = held.length > 0;
      if (bytes === null) ENDED.add(socket);
      else countTraffic(bytes.length);
      if (is_waiting || !budget.hasTime()) {
        held.push(bytes);
        this.#held_bytes += bytes?.length ?? 0;
      } else {
        const may_read = pass(bytes);
        if (held.length === 0) return may_read;
      }
      if (!is_waiting) budget.defer(passHeld);
      if (this.#held_bytes > HELD_BYTES_MAX) this.#stopAll();
      // The socket stops reading. It starts again when it has got the held bytes and wants more.
      return false;
    };
    const readUnlessHeld = (size: number): void => {
      if (held.length === 0 && !ENDED.has(socket)) read(size);
    };
    socket.push = onRead;
    socket._read = readUnlessHeld;
    // The HTTP parser reads from the native side directly until the socket gets a listener.
    socket.on('data', ignore).off('data', ignore);
    this.#reading.add(socket);
    socket.once('close', () => this.#reading.delete(socket));
  }

  #stopAll(): void {
    for (const socket of this.#reading) {
      const handle: Handle | null = Reflect.get(socket, '_handle');
      if (handle?.reading !== true) continue;
      handle.reading = false;
      handle.readStop();
      this.#reading.delete(socket);
      this.#budget.defer(() => {
        if (socket.destroyed) return;
        this.#reading.add(socket);
        socket._read(0);
      });
    }
  }
}

function ignore(): void {}
