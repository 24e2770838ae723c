/**
 * Accepts connections through the addon. Node.js accepts only one in each turn of the event loop, and makes a socket for
 * it, which costs several times as much as refusing a send on its descriptor.
 */
import { closeSync, readSync, writeSync } from 'node:fs';
import { type Server, Socket } from 'node:net';
import { loadNative, type NativeBinding } from '../addon/loader.js';

/** The most sockets that a listener should make in one turn. Each takes about a tenth of a millisecond. */
export const SOCKETS_PER_TURN_MAX = 32;
/** A larger request needs a socket, also to be refused. */
const REQUEST_BYTES_MAX = 64 * 1024;
let scratch: Buffer | undefined;

/** A connection that has no socket yet. Its input stays in the kernel. End it with one of its three last methods. */
export class AcceptedConnection {
  readonly #binding: NativeBinding;
  readonly #descriptor: number;

  constructor(binding: NativeBinding, descriptor: number) {
    this.#binding = binding;
    this.#descriptor = descriptor;
  }

  /** Returns the bytes that have arrived, without consuming them. The next call of any connection overwrites them. */
  peek(): Buffer {
    scratch ??= Buffer.allocUnsafeSlow(REQUEST_BYTES_MAX);
    return scratch.subarray(0, this.#binding.peekConnection(this.#descriptor, scratch));
  }

  /** Makes the socket, which sends at once and may be half open. Its readers get the first `bytes` in this turn. */
  toSocket(bytes = 0): Socket {
    const first_bytes = this.#read(Buffer.allocUnsafe(bytes));
    const socket = new Socket({ fd: this.#descriptor, readable: true, writable: true, allowHalfOpen: true });
    if (first_bytes.length > 0) socket.unshift(first_bytes);
    return socket.setNoDelay(true);
  }

  /** Answers a request that has arrived whole, and closes the connection. */
  answer(reply: Uint8Array): void {
    // Closing with unread bytes would reset the connection, and could discard the reply.
    if (scratch !== undefined) this.#read(scratch);
    try {
      writeSync(this.#descriptor, reply);
    } catch {
      // The client has left.
    }
    this.close();
  }

  close(): void {
    closeSync(this.#descriptor);
  }

  #read(into: Buffer): Buffer {
    try {
      return into.subarray(0, readSync(this.#descriptor, into));
    } catch {
      // The client has reset the connection, so the next read finds its end.
      return into.subarray(0, 0);
    }
  }
}

/** Returns a function that accepts a waiting connection of a TCP server, or undefined if the addon is not available. */
export function acceptorOf(server: Server): (() => AcceptedConnection | undefined) | undefined {
  const native = loadNative();
  if (!('binding' in native)) return undefined;
  const { binding } = native;
  return () => {
    // Node.js has no public way to a server's descriptor. A closed server has no handle.
    const handle: { readonly fd?: number } | null | undefined = Reflect.get(server, '_handle');
    const descriptor = binding.acceptConnection(handle?.fd ?? -1);
    return descriptor === null ? undefined : new AcceptedConnection(binding, descriptor);
  };
}
