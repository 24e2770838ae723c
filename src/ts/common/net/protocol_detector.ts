/** Tells TLS from plain text on one port by a connection's first bytes, and performs the server's TLS handshake. */
import { constants } from 'node:crypto';
import type { Socket } from 'node:net';
import { createServer, type Server, type TLSSocket, type TlsOptions } from 'node:tls';
import { TurnBudget } from '../throttling/turn_budget.js';
import type { Credentials, LoadedCredentials } from './credentials.js';

/** The number of bytes that identify every protocol. */
const FIRST_BYTES = 2;
/** The type of the record with which a TLS client begins. Neither HTTP nor Paxos begins with this byte. */
const TLS_HANDSHAKE = 0x16;
/** A connection that waits for its handshake is read up to this size, which is that of a TLS record. */
const HELLO_BYTES_MAX = 16 * 1024;

/** Options of a {@link ProtocolDetector}. */
export interface ProtocolDetectorOptions {
  /** Without credentials, every connection counts as plain text. */
  readonly credentials: Credentials | undefined;
  /** Whether clients are asked for a certificate. */
  readonly is_mutual: boolean;
  /** The application protocols (ALPN) to offer. */
  readonly protocols: readonly string[];
  /** The time for the first bytes and the handshake together. */
  readonly timeout_ms: number;
  /** Takes a plain connection, from which `first_bytes` have been read. */
  readonly onPlain: (socket: Socket, first_bytes: Buffer) => void;
  /** Takes a TLS connection. With `is_mutual`, it must check the client's certificate. */
  readonly onSecure: (socket: TLSSocket) => void;
  readonly onFailure?: (address: string | undefined, error: Error) => void;
}

/** Takes new connections, and passes each on once it is known to be plain text or has completed its handshake. */
export class ProtocolDetector {
  readonly #options: ProtocolDetectorOptions;
  /** The connections that have not been passed on yet, by `connectionKey`, with the timers of their deadlines. */
  readonly #pending = new Map<string | Socket, { readonly socket: Socket; readonly deadline: NodeJS.Timeout }>();
  /** A handshake takes about a millisecond, and thousands of clients may connect at once. */
  readonly #handshakes = new TurnBudget();
  #tls: { readonly server: Server; readonly loaded: LoadedCredentials } | undefined;

  constructor(options: ProtocolDetectorOptions) {
    this.#options = options;
  }

  accept(socket: Socket): void {
    const { credentials, timeout_ms, onPlain } = this.#options;
    const key = connectionKey(socket);
    let first_bytes = Buffer.alloc(0);
    const abandon = (): void => void socket.destroy();
    const stopReading = (): Socket => socket.off('data', onData).off('end', abandon);
    const shakeHands = (own: Credentials): void => {
      if (socket.destroyed) return;
      stopReading().pause().unshift(first_bytes);
      this.#tlsServer(own.current).emit('connection', socket);
    };
    const onData = (bytes: Buffer): void => {
      const is_waiting = first_bytes.length >= FIRST_BYTES;
      first_bytes = Buffer.concat([first_bytes, bytes]);
      if (is_waiting && first_bytes.length > HELLO_BYTES_MAX) socket.pause();
      if (is_waiting || first_bytes.length < FIRST_BYTES) return;
      if (credentials !== undefined && first_bytes[0] === TLS_HANDSHAKE) {
        // The next read shows whether the client has left. A starved server's listen queue is full of such connections.
        this.#handshakes.defer(() => shakeHands(credentials));
      } else {
        this.#release(key);
        onPlain(stopReading(), first_bytes);
      }
    };
    // A fixed deadline, because a client could extend an idle timeout by sending single bytes.
    this.#pending.set(key, { socket, deadline: setTimeout(abandon, timeout_ms) });
    socket.on('error', abandon).on('data', onData).on('end', abandon);
    socket.once('close', () => {
      if (this.#pending.get(key)?.socket === socket) this.#release(key);
    });
  }

  /** Closes the connections that have not been passed on. */
  close(): void {
    for (const { socket } of this.#pending.values()) socket.destroy();
  }

  #release(key: string | Socket): void {
    clearTimeout(this.#pending.get(key)?.deadline);
    this.#pending.delete(key);
  }

  /** Returns a server for this version of the files. It never listens, and only performs handshakes. */
  #tlsServer(loaded: LoadedCredentials): Server {
    if (this.#tls?.loaded === loaded) return this.#tls.server;
    const { is_mutual, protocols, onSecure, onFailure } = this.#options;
    // A resumed session would skip the check of the client's certificate, so mutual TLS issues no session tickets.
    const mutual: TlsOptions = { requestCert: true, minVersion: 'TLSv1.3', secureOptions: constants.SSL_OP_NO_TICKET };
    const options = is_mutual ? { ...loaded.pem, ...mutual } : { cert: loaded.pem.cert, key: loaded.pem.key };
    // `onSecure` refuses an unverified client itself, so that it can tell the client why.
    const server = createServer({ rejectUnauthorized: false, ALPNProtocols: [...protocols], ...options }, (socket) => {
      socket.on('error', () => socket.destroy());
      // The trusted authorities may have changed during the handshake.
      if (is_mutual && this.#options.credentials?.current.pem.ca !== loaded.pem.ca) return void socket.destroy();
      this.#release(connectionKey(socket));
      onSecure(socket);
    });
    server.on('tlsClientError', (error, socket) => {
      onFailure?.(socket.remoteAddress, error);
      socket.destroy();
    });
    this.#tls = { server, loaded };
    return server;
  }
}

/** Identifies a TCP connection, also after node:tls has wrapped its socket. A Unix socket is never wrapped. */
function connectionKey(socket: Socket): string | Socket {
  const { localAddress, remoteAddress, remotePort } = socket;
  return remotePort === undefined ? socket : `${localAddress} ${remoteAddress} ${remotePort}`;
}
