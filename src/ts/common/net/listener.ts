import { createServer, type Server, type Socket } from 'node:net';
import type { PeerCertificate, TLSSocket } from 'node:tls';
import { SettingsError } from '../../errors.js';
import type { Logger } from '../diagnostics/logger.js';
import { ThrottledLogger } from '../diagnostics/throttled_logger.js';
import { acceptorOf, SOCKETS_PER_TURN_MAX } from './accepted_connection.js';
import { isSocketPath } from './address.js';
import { type BindOptions, bind } from './bind.js';
import { Credentials, type Role, roleOf, unitOf } from './credentials.js';
import { ProtocolDetector } from './protocol_detector.js';
import { ALPN_NAMES, type Protocol, refusesPlainText, type TlsSettings } from './tls_settings.js';

/** A connection is closed if it has not revealed its protocol, and completed any TLS handshake, within this time. */
const FIRST_BYTES_TIMEOUT_MS = 10_000;
/** A Paxos connection opens with "PHXPAXOS". No HTTP method begins with its first two letters. */
const PAXOS_PREFIX = Buffer.from('PH', 'latin1');
const NO_BYTES = Buffer.alloc(0);

export { ALPN_NAMES };

/** A new connection. */
export interface Accepted {
  /** It stays writable after the client has finished sending. */
  readonly socket: Socket;
  /** The bytes that the listener has already read from `socket`. */
  readonly first_bytes: Buffer;
  /** The role of the caller's certificate, or null for plain text. */
  readonly role: Role | null;
}

/** Encodes the last bytes for a refused connection, which tell the caller the reason. */
export type EncodeRefusal = (reason: string) => Uint8Array;

/** The address and limits of a `Listener`. */
export interface ListenerOptions extends BindOptions {
  /** The protocol of every connection, or `both` to tell them apart by their first bytes. */
  readonly protocol: Protocol | 'both';
  /** Further connections are closed at once, and reported to `onDrop`. By default there is no limit. */
  readonly connections_max?: number;
  readonly onDrop?: () => void;
  readonly first_bytes_timeout_ms?: number;
  /** Mutual TLS. A Unix socket ignores it. */
  readonly tls?: TlsSettings | undefined;
  readonly logger: Logger;
}

/**
 * Listens on a TCP port or a Unix socket, and hands each connection to the handler of its protocol. The handler then
 * reads the socket itself, so sharing a port costs nothing after the first read. With TLS, a handler never sees a
 * connection without a valid certificate, and the Paxos handler sees only those of nodes.
 *
 * With one port, operators open only one for peers, and a cluster can move to TLS without changing its addresses.
 */
export class Listener {
  readonly #options: ListenerOptions;
  readonly #server: Server;
  readonly #handlers = new Map<Protocol, (accepted: Accepted) => void>();
  readonly #refusals = new Map<Protocol, EncodeRefusal>();
  /** The connections that have been refused and are not closed yet. */
  readonly #refused = new Set<Socket>();
  readonly #tls: TlsSettings | undefined;
  readonly #detector: ProtocolDetector;
  readonly #log: ThrottledLogger;
  #port = 0;
  #connections = 0;

  /** Throws PhxError CONFIG if the TLS files are invalid. */
  constructor(options: ListenerOptions) {
    this.#options = options;
    this.#log = new ThrottledLogger(options.logger);
    this.#tls = isSocketPath(options.host) ? undefined : options.tls;
    this.#detector = new ProtocolDetector({
      credentials: this.#tls && nodeCredentials(this.#tls, options.logger),
      is_mutual: true,
      protocols: Object.values(ALPN_NAMES),
      timeout_ms: this.#timeout_ms,
      onPlain: (socket, first_bytes) => this.#onPlain(socket, first_bytes),
      onSecure: (socket) => this.#onSecure(socket),
      onFailure: (address, { message }) => this.#log.warn('tls', { address, error: message }, 'TLS handshake failed'),
    });
    this.#server = createServer({ noDelay: true, allowHalfOpen: true });
    const acceptNext = isSocketPath(options.host) ? undefined : acceptorOf(this.#server);
    this.#server.on('connection', (socket) => {
      this.#onConnection(socket);
      // A replica without CPU time has only a few turns in a second, and each would accept one connection.
      for (let left = SOCKETS_PER_TURN_MAX; left > 0; left -= 1) {
        const next = acceptNext?.();
        if (next === undefined) return;
        this.#onConnection(next.toSocket());
      }
    });
  }

  /** The TCP port, or 0 on a Unix socket. */
  get port(): number {
    return this.#port;
  }

  get #timeout_ms(): number {
    return this.#options.first_bytes_timeout_ms ?? FIRST_BYTES_TIMEOUT_MS;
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
  handle(protocol: Protocol, handler: ((accepted: Accepted) => void) | null, encodeRefusal?: EncodeRefusal): void {
    if (encodeRefusal !== undefined) this.#refusals.set(protocol, encodeRefusal);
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
    this.#detector.close();
    for (const socket of this.#refused) socket.destroy();
  }

  #onConnection(socket: Socket): void {
    // A 'close' event follows every error.
    socket.on('error', () => undefined);
    const { protocol, connections_max = Infinity, onDrop } = this.#options;
    if (this.#connections >= connections_max) {
      socket.destroy();
      onDrop?.();
      return;
    }
    this.#connections += 1;
    socket.once('close', () => {
      this.#connections -= 1;
    });
    if (protocol === 'both' || this.#tls !== undefined) this.#detector.accept(socket);
    else this.#deliver(protocol, { socket, first_bytes: NO_BYTES, role: null });
  }

  #onPlain(socket: Socket, first_bytes: Buffer): void {
    const protocol = this.#protocolOf(first_bytes.subarray(0, PAXOS_PREFIX.length).equals(PAXOS_PREFIX));
    const accepted = { socket, first_bytes, role: null };
    if (refusesPlainText(this.#tls)) {
      this.#refuse(protocol, accepted, 'this port requires TLS with a certificate');
      return;
    }
    // This line tells the operator who would be locked out by the next mode.
    if (this.#tls?.mode === 'prefer') {
      this.#log.warn('plain', { address: socket.remoteAddress, protocol }, 'accepted a connection without TLS');
    }
    this.#deliver(protocol, accepted);
  }

  #onSecure(socket: TLSSocket): void {
    const protocol = this.#protocolOf(socket.alpnProtocol === ALPN_NAMES.paxos);
    // It is null for a closed socket, and empty if the caller has presented none.
    const certificate: PeerCertificate | null = socket.getPeerCertificate();
    const role = certificate?.raw === undefined ? null : roleOf(certificate);
    const accepted = { socket, first_bytes: NO_BYTES, role };
    if (role === null) {
      this.#refuse(protocol, accepted, 'the caller has presented no certificate');
    } else if (!socket.authorized) {
      this.#refuse(protocol, accepted, `the caller's certificate is not trusted: ${socket.authorizationError}`);
    } else if (protocol === 'paxos' && role !== 'node') {
      this.#refuse(protocol, accepted, `replication needs a node's certificate, not a ${role}'s`);
    } else {
      if (this.#tls !== undefined) Credentials.of(this.#tls).track(socket);
      this.#deliver(protocol, accepted);
    }
  }

  #protocolOf(announces_paxos: boolean): Protocol {
    const { protocol } = this.#options;
    if (protocol !== 'both') return protocol;
    return announces_paxos ? 'paxos' : 'rpc';
  }

  /** Answers the caller's first bytes with the reason, and discards all its input unparsed. */
  #refuse(protocol: Protocol, { socket, first_bytes }: Accepted, reason: string): void {
    this.#log.warn('refused', { address: socket.remoteAddress, protocol, reason }, 'refused a connection');
    const deadline = setTimeout(() => socket.destroy(), this.#timeout_ms);
    const answer = (): void => void socket.end(this.#refusals.get(protocol)?.(reason) ?? NO_BYTES);
    this.#refused.add(socket);
    socket.once('close', () => {
      clearTimeout(deadline);
      this.#refused.delete(socket);
    });
    socket.allowHalfOpen = false;
    if (first_bytes.length > 0) answer();
    else socket.once('data', answer);
  }

  #deliver(protocol: Protocol, accepted: Accepted): void {
    const handler = this.#handlers.get(protocol);
    if (handler === undefined) accepted.socket.destroy();
    else handler(accepted);
  }
}

/** Throws PhxError CONFIG unless the certificate is a node's, because no caller would accept another one. */
function nodeCredentials(tls: TlsSettings, logger: Logger): Credentials {
  const credentials = Credentials.mutual(tls, logger);
  if (credentials.current.role === 'node') return credentials;
  throw new SettingsError(`${tls.cert_file} is not a node's certificate: its subject lacks OU=${unitOf('node')}`);
}
