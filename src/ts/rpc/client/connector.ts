import type { Socket } from 'node:net';
import type { buildConnector } from 'undici';
import { dial, dialProblem, readyEvent } from '../../common/net/dial.js';
import { HandshakeTimeout } from '../../common/net/handshake_timeout.js';
import type { TlsSettings } from '../../common/net/tls_settings.js';
import { startTimer } from '../../common/time/timers.js';
import { CONNECT_TIMEOUT_MS } from '../../protocol/limits.js';

/** Upper bound of the adaptive connect timeout, and how long a connect that timed out may continue, in milliseconds. */
const ADAPTIVE_MS_MAX = 5_000;
/** The TLS handshake has a limit of its own, because it waits for the server's process, and a connect does not. */
const HANDSHAKE_TIMEOUT_MS = 5_000;

/**
 * Opens the connections to one address, within a fixed or an adaptive timeout.
 *
 * The adaptive timeout is twice the duration of the last successful connect. A connect that times out fails its call,
 * but its socket keeps connecting as a probe, to measure that duration. A call to a dead host therefore fails after the
 * initial 200 ms, while a distant host raises the timeout and is reached on the next attempt.
 */
export class Connector {
  readonly #host: string;
  readonly #port: number;
  readonly #tls: TlsSettings | undefined;
  readonly #is_adaptive: boolean;
  #timeout_ms: number;
  readonly #handshake_timeout = new HandshakeTimeout(HANDSHAKE_TIMEOUT_MS);
  readonly #connecting = new Set<Socket>();
  #probe: Socket | null = null;

  /** `timeout_ms`: a fixed timeout, Infinity for none, or undefined for the adaptive one. */
  constructor(host: string, port: number, timeout_ms: number | undefined, tls?: TlsSettings) {
    this.#tls = tls;
    this.#host = host;
    this.#port = port;
    this.#is_adaptive = timeout_ms === undefined;
    this.#timeout_ms = timeout_ms ?? CONNECT_TIMEOUT_MS;
  }

  /** The `connect` option of an undici pool. */
  readonly connect: buildConnector.connector = (_options, callback) => {
    const began_ms = performance.now();
    const timeout_ms = this.#timeout_ms;
    const socket = dial(this.#host, this.#port, this.#tls);
    this.#connecting.add(socket);
    let is_connected = false;
    /** Returns false if `callback` has already been called. */
    const settle = (): boolean => {
      clearTimeout(timer);
      return this.#connecting.delete(socket);
    };
    const onError = (error: Error): void => {
      const problem = dialProblem(error);
      if (settle()) callback(problem === error.message ? error : new Error(problem), null);
    };
    const onTimeout = (): void => {
      if (is_connected || !this.#connecting.has(socket)) return;
      this.#abandon(socket);
      onError(new Error(`no connection within ${timeout_ms} ms`));
    };
    // The event loop runs timers before socket events. `setImmediate` lets a busy process see a completed connect
    // first.
    let timer = startTimer(() => setImmediate(onTimeout), timeout_ms);
    const onReady = (): void => {
      if (settle()) callback(null, socket.off('error', onError));
    };
    socket.on('error', onError).once('connect', () => {
      is_connected = true;
      clearTimeout(timer);
      this.#adaptTimeout(performance.now() - began_ms);
      if (!this.#connecting.has(socket)) socket.destroy();
      else if (readyEvent(socket) === 'connect') onReady();
      else timer = this.#awaitHandshake(socket, onReady);
    });
    // The removal of a certificate authority closes a socket without an error.
    socket.once('close', () => onError(new Error('the connection was closed before it was ready')));
  };

  /** Destroys the sockets that are still connecting; undici does not know them yet. */
  close(): void {
    for (const socket of this.#connecting) socket.destroy(new Error('the client was closed'));
    this.#probe?.destroy();
  }

  /** Returns the timer that limits the handshake. */
  #awaitHandshake(socket: Socket, onReady: () => void): NodeJS.Timeout {
    const began_ms = performance.now();
    const { length_ms } = this.#handshake_timeout;
    socket.once('secureConnect', () => {
      this.#handshake_timeout.observe(performance.now() - began_ms);
      onReady();
    });
    return setTimeout(() => {
      this.#handshake_timeout.observe(length_ms);
      socket.destroy(new Error(`no TLS handshake within ${Math.round(length_ms)} ms`));
    }, length_ms);
  }

  #adaptTimeout(connect_ms: number): void {
    if (this.#is_adaptive) this.#timeout_ms = Math.min(Math.max(2 * connect_ms, CONNECT_TIMEOUT_MS), ADAPTIVE_MS_MAX);
  }

  /** Keeps a socket that timed out as the probe, or destroys it. */
  #abandon(socket: Socket): void {
    if (!this.#is_adaptive || this.#probe?.destroyed === false) {
      socket.destroy();
      return;
    }
    this.#probe = socket.unref();
    setTimeout(() => socket.destroy(), ADAPTIVE_MS_MAX).unref();
  }
}
