/**
 * The client side of the RPC layer: `RpcClient` calls one address, and `MasterClient` finds the master among several.
 */
import { formatAddress, isSocketPath } from '../../common/net/address.js';
import { Credentials } from '../../common/net/credentials.js';
import { usesTls } from '../../common/net/dial.js';
import type { TlsSettings } from '../../common/net/tls_settings.js';
import { PhxError } from '../../errors.js';
import { METHOD_ENTRIES } from '../../protocol/queues/methods.js';
import { type RpcService, rpcPath } from '../envelope.js';
import { RpcCall, type RpcReply } from './call.js';
import { Connector } from './connector.js';
import { Liveness } from './liveness.js';
import { PacedPool } from './paced_pool.js';

/** The address at which a server accepts calls. */
export interface RpcAddress {
  /** A host name, an IP address, or the absolute path of a Unix socket, for which `port` is ignored. */
  readonly ip: string;
  readonly port: number;
}

/** The limits of an `RpcClient`. */
export interface RpcClientOptions {
  /** Infinity means no limit. By default the timeout is adaptive; see `Connector`. */
  readonly connect_timeout_ms?: number | undefined;
  /**
   * The default timeout of a call, from its start to the end of the reply. Infinity means no limit.
   * @default 5000
   */
  readonly socket_timeout_ms?: number;
  /**
   * The maximum number of connections to one address. Further calls wait for a free connection.
   * @default 128
   */
  readonly connections_max?: number | undefined;
  /**
   * The maximum number of calls to one address that are in flight or waiting. Further calls fail at once.
   * @default 16384
   */
  readonly calls_max?: number;
  /**
   * The maximum size of a reply body.
   * @default 128 MiB
   */
  readonly reply_bytes_max?: number;
  /**
   * The certificates for mutual TLS.
   * @default plain text
   */
  readonly tls?: TlsSettings | undefined;
  /**
   * Returns how often a waiting call of a method checks that its server answers anything at all, or Infinity. A call to
   * a silent server fails like one that has timed out, and further ones are not sent until it answers again.
   * @default no checks
   */
  readonly checkMs?: (method: string) => number;
}

/** The options of one call. `timeout_ms` overrides the client's `socket_timeout_ms`. */
export interface RpcCallOptions {
  readonly signal?: AbortSignal | undefined;
  readonly timeout_ms?: number | undefined;
}

/** Default of `socket_timeout_ms`. */
export const SOCKET_TIMEOUT_MS = 5_000;
const CONNECTIONS_MAX = 128;
/** Default of `calls_max`. */
export const CALLS_MAX = 16_384;
/** Default of `reply_bytes_max`. */
export const REPLY_BYTES_MAX = 128 * 1024 * 1024;

/** The maximum number of connection pools. The least recently used pool is closed first. */
const ADDRESSES_MAX = 1_024;

/** A connection is closed after this idle time, unless the server's Keep-Alive header names another one. */
const KEEP_ALIVE_MS = 4_000;
const KEEP_ALIVE_MS_MAX = 600_000;

/** How long a TLS connection waits for the reply to a call that has timed out and has no effect. */
const LINGER_MS = 10_000;
/** The methods with which nodes watch each other. */
const WATCHING_METHODS: ReadonlySet<string> = new Set(['PHXEcho', 'Reach', 'MemberList']);

/** The connection pool of one address, and the number of its calls that are in flight or waiting. */
interface Peer {
  readonly pool: PacedPool;
  readonly connector: Connector;
  readonly liveness: Liveness;
  calls: number;
}

/** Makes calls over pooled connections. The error of a failed call shows whether the request may have been sent. */
export class RpcClient {
  readonly #options: RpcClientOptions;
  /** Ordered from least to most recently used. */
  readonly #peers = new Map<string, Peer>();
  readonly #closing: Promise<void>[] = [];
  /** Sends the echoes of `Liveness`, which must not queue behind the calls that they check. */
  #echo_client: RpcClient | null = null;
  #closed = false;

  /** Throws PhxError CONFIG if the TLS files are invalid. */
  constructor(options: RpcClientOptions = {}) {
    if (options.tls !== undefined) Credentials.mutual(options.tls);
    this.#options = options;
  }

  /**
   * Calls a method and resolves to the reply, whatever its return code. A reply without a code counts as -1.
   *
   * Rejects with a PhxError: RPC_CONNECT if nothing was sent or the server does not allow this caller, RPC_IO if the
   * connection broke, RPC_TIMEOUT if no reply came in time, ABORTED if the signal fired, or CLOSED if the client is
   * closed. After RPC_IO and RPC_TIMEOUT the server may have executed the call.
   */
  call(
    address: RpcAddress,
    service: RpcService,
    method: string,
    body: Uint8Array,
    options: RpcCallOptions = {},
  ): Promise<RpcReply> {
    const where = formatAddress(address.ip, address.port);
    if (this.#closed) return Promise.reject(new PhxError('CLOSED', 'the RPC client is closed'));
    if (options.signal?.aborted === true)
      return Promise.reject(new PhxError('ABORTED', `the call to ${where} was aborted`));
    const peer = this.#peerOf(where, address, service);
    if (peer.calls >= (this.#options.calls_max ?? CALLS_MAX)) {
      const reason = `too many calls to ${where}: ${peer.calls} are in flight or waiting`;
      return Promise.reject(new PhxError('RPC_CONNECT', reason, { retryable: true }));
    }
    const check_ms = this.#options.checkMs?.(method) ?? Number.POSITIVE_INFINITY;
    if (Number.isFinite(check_ms) && peer.liveness.isKnownSilent()) {
      return Promise.reject(new PhxError('RPC_CONNECT', `${where} answers nothing`, { retryable: true }));
    }
    peer.calls += 1;
    return new Promise((resolve, reject) => {
      const call = new RpcCall({
        name: `${service}.${method} call to ${where}`,
        timeout_ms: options.timeout_ms ?? this.#options.socket_timeout_ms ?? SOCKET_TIMEOUT_MS,
        check_ms,
        linger_ms: usesTls(address.ip, this.#options.tls) && hasNoEffect(method) ? LINGER_MS : 0,
        liveness: peer.liveness,
        reply_bytes_max: this.#options.reply_bytes_max ?? REPLY_BYTES_MAX,
        signal: options.signal,
        resolve,
        reject: (error) =>
          reject(this.#closed ? new PhxError('CLOSED', 'the RPC client was closed', { cause: error }) : error),
        onReleased: () => {
          peer.calls -= 1;
        },
      });
      const path = rpcPath(service, method);
      peer.pool.dispatch({ path, method: 'POST', body, headersTimeout: 0, bodyTimeout: 0 }, call);
    });
  }

  /** Fails all pending calls with CLOSED and closes all connections. */
  async close(): Promise<void> {
    this.#closed = true;
    for (const { pool, connector } of this.#peers.values()) {
      this.#closing.push(pool.destroy());
      connector.close();
    }
    this.#peers.clear();
    if (this.#echo_client !== null) this.#closing.push(this.#echo_client.close());
    await Promise.all(this.#closing);
  }

  #peerOf(key: string, address: RpcAddress, service: RpcService): Peer {
    const peer = this.#peers.get(key) ?? this.#newPeer(address, service);
    this.#peers.delete(key);
    this.#peers.set(key, peer);
    const [oldest] = this.#peers;
    if (this.#peers.size > ADDRESSES_MAX && oldest !== undefined) {
      this.#peers.delete(oldest[0]);
      // `close` lets the calls in flight finish or time out.
      this.#closing.push(oldest[1].pool.close());
    }
    return peer;
  }

  #newPeer({ ip, port }: RpcAddress, service: RpcService): Peer {
    const connector = new Connector(ip, port, this.#options.connect_timeout_ms, this.#options.tls);
    // The origin supplies only the Host header, which has no room for a path or for the zone of an IPv6 address.
    const host = isSocketPath(ip) ? 'localhost' : formatAddress(ip.replace(/%.*/, ''), port);
    const options = {
      connections: this.#options.connections_max ?? CONNECTIONS_MAX,
      pipelining: 1,
      keepAliveTimeout: KEEP_ALIVE_MS,
      keepAliveMaxTimeout: KEEP_ALIVE_MS_MAX,
      connect: connector.connect,
      allowH2: false,
    };
    const pool = new PacedPool(`http://${host}`, options, usesTls(ip, this.#options.tls));
    const liveness = new Liveness((timeout_ms) => {
      this.#echo_client ??= new RpcClient({ tls: this.#options.tls, connect_timeout_ms: timeout_ms });
      return this.#echo_client.call({ ip, port }, service, 'PHXEcho', new Uint8Array(), { timeout_ms });
    });
    return { pool, connector, liveness, calls: 0 };
  }
}

/** Whether a server may finish a call whose caller has given up. It learns of that only when the connection closes. */
function hasNoEffect(method: string): boolean {
  return WATCHING_METHODS.has(method) || METHOD_ENTRIES.get(method)?.kind === 'read';
}
