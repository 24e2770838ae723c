/** Opens the connections to one server, and explains why that fails. */
import { connect as connectTcp, isIP, type Socket } from 'node:net';
import { type ConnectionOptions, connect as connectTls, createSecureContext, type SecureContext } from 'node:tls';
import { addressTimeout } from '../../common/net/address_timeout.js';
import { startTimeLimit } from '../base/clock.js';
import { Addresses } from './addresses.js';
import { checkClusterId } from './cluster_id.js';
import { connectTimeout, dial, type OnDialed } from './dial.js';
import type { ServerClock } from './server_clock.js';

const CONNECT_MS_MAX = 10_000;
/** The idle time after which the kernel checks that the server still exists. */
const TCP_KEEP_ALIVE_MS = 60_000;

/** The TLS settings for `https:` URLs, as in `tls.connect`. */
export type TlsOptions = Pick<
  ConnectionOptions,
  'ca' | 'cert' | 'key' | 'pfx' | 'passphrase' | 'servername' | 'rejectUnauthorized' | 'checkServerIdentity'
>;

/** The type of undici's connectors. It is repeated here, so that the SDK's declarations need no other package. */
type Connect = (
  address: { readonly protocol: string; readonly hostname: string; readonly port: string },
  callback: OnDialed,
) => void;

/** What went wrong with a connection, and what the user can do about it. */
export interface Diagnosis {
  readonly problem: string;
  readonly remedy: string;
}

const TLS_CODES = /^ERR_(SSL|OSSL|TLS)_|CERT|^(EPROTO|UNABLE_TO_VERIFY_LEAF_SIGNATURE|INVALID_CA|INVALID_PURPOSE)$/;
const START = 'check the URL, or start one with "phxqueue serve"';
const CLOSED = "check the URL and the server's log; over TLS, it may require a client certificate in tls.cert";
const NETWORK = 'check the URL, the network and its firewalls';
const DNS = 'check the host name in the URL, and the DNS settings of this machine';
const TRUST = 'pass the certificate of its authority: its content in the option tls.ca, or its path in --ca-file';

/** The first row that matches an error's code applies. A row without a problem uses the error's message. */
const DIAGNOSES: readonly (readonly [code: RegExp, remedy: string, problem?: string])[] = [
  [/^ECONNREFUSED$/, START, 'connection refused'],
  [/^ENOTFOUND$/, DNS, 'unknown host'],
  [/^EAI_/, DNS, 'the DNS lookup failed'],
  [/^E(HOST|NET)UNREACH$/, NETWORK, 'no route to the host'],
  [/^ETIMEDOUT$/, NETWORK, 'the connection timed out'],
  [/^UND_ERR_SOCKET$/, CLOSED, 'the server closed the connection'],
  [/^E[MN]FILE$/, 'raise the limit of open files of this process', 'too many open files'],
  [/SELF_SIGNED|^UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)|^CERT_(UNTRUSTED|SIGNATURE_FAILURE)$/, TRUST],
  [/^ERR_TLS_CERT_ALTNAME/, 'use a host name that the certificate lists, or set the option tls.servername'],
  [/^CERT_(HAS_EXPIRED|NOT_YET_VALID)$/, "check this machine's clock, or renew the certificate"],
  [/ALERT_(CERTIFICATE_|BAD_CERTIFICATE|UNKNOWN_CA)/, 'pass a client certificate in tls.cert and tls.key'],
  [
    /^(EPROTO|ERR_SSL_(WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG))$/,
    'check the scheme and the port of the URL',
    'the TLS handshake failed: does the server use plain http?',
  ],
  [TLS_CODES, 'check the TLS settings of the client and the server'],
];

/** Explains the error of a socket. */
export function diagnose(error: unknown): Diagnosis {
  // OpenSSL's `reason` is the readable part of its message.
  const { code = '', message, reason } = (error ?? {}) as NodeJS.ErrnoException & { reason?: string };
  const [, remedy = START, problem = reason || message || code] = DIAGNOSES.find(([codes]) => codes.test(code)) ?? [];
  return { problem, remedy };
}

/** Whether the error of a socket shows that a server is there, but the TLS handshake failed. */
export function isTlsFailure(error: unknown): boolean {
  return TLS_CODES.test((error as NodeJS.ErrnoException | undefined)?.code ?? '');
}

/**
 * Replaces undici's connector, which can cancel a connection attempt only through an AbortSignal. Node.js keeps every
 * socket that was given a signal in memory for as long as the signal.
 */
export class Connector {
  readonly addresses = new Addresses();
  readonly #tls: TlsOptions | undefined;
  readonly #learned: { readonly url: string; readonly cluster_id: string } | undefined;
  /** Ends the checks of a learned address that are in progress. */
  readonly #checks = new Set<AbortController>();
  readonly #connecting = new Set<Socket>();
  /** Lets the next connection skip most of the TLS handshake. */
  #session: Buffer | undefined;
  #parsed: { readonly credentials: readonly unknown[]; readonly context: SecureContext } | undefined;

  /** `learned` is set for an address that the application has not given. It must show that id before each connection. */
  constructor(tls: TlsOptions | undefined, learned?: { readonly url: string; readonly cluster_id: string }) {
    this.#tls = tls;
    this.#learned = learned;
  }

  /** The `connect` option of undici's pool. */
  readonly connect: Connect = (address, callback) => {
    if (this.#learned === undefined) return this.#open(address, callback);
    const check = new AbortController();
    this.#checks.add(check);
    const options = { ...this.#tls, lookup: this.addresses.lookup, timeout: CONNECT_MS_MAX, signal: check.signal };
    checkClusterId(this.#learned.url, this.#learned.cluster_id, options)
      .finally(() => this.#checks.delete(check))
      .then(() => this.#open(address, callback))
      .catch((error: Error) => callback(error, null));
  };

  readonly #open: Connect = ({ protocol, hostname, port }, callback) => {
    const is_tls = protocol === 'https:';
    const options = { highWaterMark: 64 * 1024, lookup: this.addresses.lookup, ...addressTimeout() };
    const address = { host: hostname, port: Number(port) || (is_tls ? 443 : 80), ...options };
    const open = (): Socket => (is_tls ? this.#connectTls(address) : connectTcp(address));
    let socket = dial(hostname, open, (error, connected) => {
      if (error !== null) return finish(error);
      this.#connecting.delete(socket);
      socket = connected;
      this.#connecting.add(socket);
      this.addresses.noteConnected(socket.remoteAddress);
      socket.setNoDelay(true).setKeepAlive(true, TCP_KEEP_ALIVE_MS).on('error', finish);
      if (is_tls) socket.once('secureConnect', () => finish());
      else finish();
    });
    const cancelLimit = startTimeLimit(() => socket.destroy(connectTimeout()), CONNECT_MS_MAX);
    const finish = (error?: Error): void => {
      if (!this.#connecting.delete(socket)) return;
      cancelLimit();
      if (error === undefined) callback(null, socket);
      else callback(error, null);
    };
    this.#connecting.add(socket);
  };

  /** Destroys the sockets that are still connecting, which the pool does not know yet. */
  close(): void {
    for (const check of this.#checks) check.abort();
    for (const socket of this.#connecting) socket.destroy(new Error('the client is closed'));
  }

  #connectTls(address: { readonly host: string; readonly port: number }): Socket {
    // TLS does not allow an IP address as a server name.
    const servername = this.#tls?.servername || (isIP(address.host) === 0 ? address.host : undefined);
    const options = { ...this.#tls, ...address, servername, session: this.#session, ALPNProtocols: ['http/1.1'] };
    return connectTls({ secureContext: this.#secureContext(), ...options }).on('session', (session: Buffer) => {
      this.#session = session;
    });
  }

  /** Parsing certificates takes longer than a refused connection. A program may replace them in its options, though. */
  #secureContext(): SecureContext | undefined {
    const { ca, cert, key, pfx, passphrase } = this.#tls ?? {};
    // The default authorities can change at any time.
    if (ca === undefined) return undefined;
    const credentials = [ca, cert, key, pfx, passphrase].flat();
    const earlier = this.#parsed?.credentials;
    if (earlier?.length !== credentials.length || credentials.some((each, at) => each !== earlier[at])) {
      this.#parsed = { credentials, context: createSecureContext(this.#tls) };
    }
    return this.#parsed?.context;
  }
}

/** The server at the other end of a stream. In `stream.ts`, it would make the published declarations depend on `ws`. */
export interface StreamTarget {
  /** The URL without a trailing slash. */
  readonly url: string;
  readonly connector: Connector;
  readonly clock: ServerClock;
  readonly is_required: boolean;
  readonly failover_ms: number;
  /** Gets the leader that a relayed reply names. Returns whether the queue's next call may go to that node. */
  readonly onRelayed: (queue: string, leader: string) => boolean;
}
