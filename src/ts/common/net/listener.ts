import { createServer, type Server, type Socket } from 'node:net';
import type { Logger } from '../logger.js';
import { type BindOptions, bind } from './bind.js';

/** A connection to a shared port is closed if it has not revealed its protocol within this time. */
const FIRST_BYTES_TIMEOUT_MS = 10_000;
/** A Paxos connection opens with "PHXPAXOS". No HTTP method begins with its first two letters. */
const PAXOS_PREFIX = Buffer.from('PH', 'latin1');
const NO_BYTES = Buffer.alloc(0);

/** What a connection speaks. */
export type Protocol = 'rpc' | 'paxos';

/** A new connection. */
export interface Accepted {
  /** It stays writable after the client has finished sending. */
  readonly socket: Socket;
  /** The bytes that the listener has already read from `socket`. */
  readonly first_bytes: Buffer;
}

/** The address and limits of a `Listener`. */
export interface ListenerOptions extends BindOptions {
  /** The protocol of every connection, or `both` to tell them apart by their first bytes. */
  readonly protocol: Protocol | 'both';
  /** Further connections are closed at once, and reported to `onDrop`. By default there is no limit. */
  readonly connections_max?: number;
  readonly onDrop?: () => void;
  readonly first_bytes_timeout_ms?: number;
  readonly logger: Logger;
}

/**
 * Listens on a TCP port or a Unix socket, and hands each connection to the handler of its protocol. The handler then
 * reads the socket itself, so sharing a port costs nothing after the first read.
 */
export class Listener {
  readonly #options: ListenerOptions;
  readonly #server: Server;
  readonly #handlers = new Map<Protocol, (accepted: Accepted) => void>();
  /** The connections whose protocol is not known yet. */
  readonly #unidentified = new Set<Socket>();
  #port = 0;

  constructor(options: ListenerOptions) {
    this.#options = options;
    this.#server = createServer({ noDelay: true, allowHalfOpen: true }, (socket) => this.#onConnection(socket));
    if (options.connections_max !== undefined) this.#server.maxConnections = options.connections_max;
    this.#server.on('drop', () => options.onDrop?.());
  }

  /** The TCP port, or 0 on a Unix socket. */
  get port(): number {
    return this.#port;
  }

  /** Starts listening. Throws PhxError CONFIG if that is not possible. */
  async listen(): Promise<void> {
    await bind(this.#server, this.#options);
    const address = this.#server.address();
    this.#port = typeof address === 'object' && address !== null ? address.port : 0;
    this.#server.on('error', ({ message }) => {
      this.#options.logger.warn({ port: this.#port, error: message }, 'cannot accept a connection');
    });
  }

  /** Sets or removes the handler of a protocol. Connections of a protocol without a handler are closed. */
  handle(protocol: Protocol, handler: ((accepted: Accepted) => void) | null): void {
    if (handler === null) this.#handlers.delete(protocol);
    else this.#handlers.set(protocol, handler);
  }

  /** Refuses further connections. Those that it has accepted still reach their handlers. */
  stopListening(): void {
    if (this.#server.listening) this.#server.close();
  }

  /** Stops listening, and closes the connections that no handler has taken. */
  close(): void {
    this.stopListening();
    for (const socket of this.#unidentified) socket.destroy();
  }

  #onConnection(socket: Socket): void {
    // A 'close' event follows every error.
    socket.on('error', () => undefined);
    const { protocol } = this.#options;
    if (protocol === 'both') this.#identify(socket);
    else this.#deliver(protocol, { socket, first_bytes: NO_BYTES });
  }

  #identify(socket: Socket): void {
    let first_bytes = NO_BYTES;
    const abandon = (): void => void socket.destroy();
    // A fixed deadline, because a client could extend an idle timeout by sending single bytes.
    const deadline = setTimeout(abandon, this.#options.first_bytes_timeout_ms ?? FIRST_BYTES_TIMEOUT_MS);
    const release = (): void => {
      clearTimeout(deadline);
      this.#unidentified.delete(socket);
      socket.off('data', onData).off('end', abandon).off('close', release);
    };
    const onData = (bytes: Buffer): void => {
      first_bytes = Buffer.concat([first_bytes, bytes]);
      if (first_bytes.length < PAXOS_PREFIX.length) return;
      release();
      const is_paxos = first_bytes.subarray(0, PAXOS_PREFIX.length).equals(PAXOS_PREFIX);
      this.#deliver(is_paxos ? 'paxos' : 'rpc', { socket, first_bytes });
    };
    this.#unidentified.add(socket);
    socket.on('data', onData).on('end', abandon).on('close', release);
  }

  #deliver(protocol: Protocol, accepted: Accepted): void {
    const handler = this.#handlers.get(protocol);
    if (handler === undefined) accepted.socket.destroy();
    else handler(accepted);
  }
}
