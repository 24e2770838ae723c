import type { IncomingHttpHeaders } from 'node:http';
import type { Dispatcher } from 'undici';
import { startTimer } from '../../common/time/timers.js';
import { type ErrorCode, PhxError } from '../../errors.js';
import { TransportResult } from '../../protocol/ret_code.js';
import { ByteCollector } from '../byte_collector.js';
import { REFUSAL_HEADER, RESULT_HEADER } from '../envelope.js';
import type { Liveness } from './liveness.js';

/** A server's reply: the return code and the encoded response. */
export interface RpcReply {
  readonly result: number;
  readonly body: Uint8Array;
  /** True if the server is the C++ original, which sends neither a Date nor a Connection header. */
  readonly is_cpp_server?: boolean;
}

/** The limits and callbacks of one `RpcCall`. */
export interface RpcCallSettings {
  /** Names the call in error messages. */
  readonly name: string;
  readonly timeout_ms: number;
  /** The interval at which the call checks that its server answers anything at all, or Infinity. */
  readonly check_ms: number;
  /** How long the connection stays open for a late reply after a timeout, which saves the handshake of a new one. */
  readonly linger_ms: number;
  readonly liveness: Liveness;
  readonly reply_bytes_max: number;
  readonly signal: AbortSignal | undefined;
  readonly resolve: (reply: RpcReply) => void;
  readonly reject: (error: PhxError) => void;
  /** Called once, when the connection pool has finished with the call. */
  readonly onReleased: () => void;
}

/**
 * The undici handler of one call. undici reports when it starts to write the request, so a call that fails before then
 * was certainly not sent.
 */
export class RpcCall implements Dispatcher.DispatchHandler {
  readonly #settings: RpcCallSettings;
  readonly #timer: NodeJS.Timeout | undefined;
  #check_timer: NodeJS.Timeout | undefined;
  #linger_timer: NodeJS.Timeout | undefined;
  readonly #onAbort = (): void => this.#fail('ABORTED', 'was aborted');
  #controller: Dispatcher.DispatchController | null = null;
  #settled = false;
  #result: number = TransportResult.BROKEN;
  #is_cpp_server = false;
  #announced_bytes: number | null = null;
  readonly #body = new ByteCollector();

  constructor(settings: RpcCallSettings) {
    this.#settings = settings;
    this.#timer = startTimer(() => this.#onTimeout(), settings.timeout_ms);
    if (settings.check_ms < settings.timeout_ms) this.#checkLater();
    settings.signal?.addEventListener('abort', this.#onAbort);
  }

  /** Whether the caller has its outcome. */
  get is_settled(): boolean {
    return this.#settled;
  }

  /** Releases the call. Unless it has an outcome, it fails as one that was not sent. */
  drop(cause: Error): void {
    this.#fail('RPC_CONNECT', `could not be sent: ${cause.message}`, cause);
    this.#release();
  }

  onRequestStart(controller: Dispatcher.DispatchController): void {
    // The call timed out or was aborted while it waited for a connection, so it must not be sent. `abort` would also
    // close the connection, and calls that are shorter than a handshake would then never get one.
    if (this.#settled) throw new Error('the call was abandoned');
    this.#controller = controller;
  }

  onResponseStart(controller: Dispatcher.DispatchController, status: number, headers: IncomingHttpHeaders): void {
    this.#settings.liveness.replies += 1;
    if (status < 200 || this.#settled) return;
    if (status === 403 && headers[REFUSAL_HEADER] !== undefined) {
      // The reply is complete. Hanging up would make undici open another connection at once.
      if (headers['content-length'] === '0') this.#controller = null;
      this.#fail('RPC_CONNECT', `was refused: ${headers[REFUSAL_HEADER]}`);
      return;
    }
    this.#result = resultOf(headers);
    this.#is_cpp_server = headers.connection === undefined && headers.date === undefined;
    const length = headers['content-length'];
    if (length !== undefined) {
      this.#announced_bytes = Number(length);
    } else if (headers['transfer-encoding'] === undefined && headers.connection?.toLowerCase() !== 'close') {
      // The C++ original omits Content-Length for an empty body but keeps the connection open. undici would wait
      // forever for the end of that body.
      this.#succeed();
      controller.abort(new Error('the reply has no length'));
    }
    if ((this.#announced_bytes ?? 0) > this.#settings.reply_bytes_max) this.#failOversized();
  }

  onResponseData(_controller: Dispatcher.DispatchController, piece: Buffer): void {
    if (this.#settled) return;
    if (this.#body.length + piece.length > this.#settings.reply_bytes_max) this.#failOversized();
    else this.#body.keep(piece, this.#announced_bytes);
  }

  onResponseEnd(): void {
    this.#succeed();
    this.#release();
  }

  onResponseError(_controller: Dispatcher.DispatchController, cause: Error): void {
    if (this.#controller !== null) this.#fail('RPC_IO', `lost its connection: ${cause.message}`, cause);
    this.drop(cause);
  }

  #checkLater(): void {
    const { check_ms, liveness } = this.#settings;
    const { replies } = liveness;
    const check = async (): Promise<void> => {
      const is_silent = await liveness.isSilentSince(replies);
      if (this.#settled) return;
      if (!is_silent) this.#checkLater();
      else this.#fail(this.#controller === null ? 'RPC_CONNECT' : 'RPC_TIMEOUT', 'was given up: the server is silent');
    };
    this.#check_timer = setTimeout(check, check_ms);
  }

  #onTimeout(): void {
    const { timeout_ms } = this.#settings;
    if (this.#controller === null) this.#fail('RPC_CONNECT', `could not be sent within ${timeout_ms} ms`);
    else this.#fail('RPC_TIMEOUT', `got no reply within ${timeout_ms} ms`);
  }

  #failOversized(): void {
    this.#fail('RPC_IO', `got a reply of more than ${this.#settings.reply_bytes_max} bytes`);
  }

  #succeed(): void {
    if (!this.#settle()) return;
    this.#settings.resolve({ result: this.#result, body: this.#body.take(), is_cpp_server: this.#is_cpp_server });
  }

  #fail(code: ErrorCode, problem: string, cause?: Error): void {
    if (!this.#settle()) return;
    const retryable = code !== 'ABORTED';
    this.#settings.reject(new PhxError(code, `${this.#settings.name} ${problem}`, { retryable, cause }));
    // The connection cannot be reused before a late reply has arrived on it.
    const hangUp = (): void => this.#controller?.abort(new Error('the call was abandoned'));
    const { linger_ms } = this.#settings;
    if (code === 'RPC_TIMEOUT' && linger_ms > 0) this.#linger_timer = setTimeout(hangUp, linger_ms).unref();
    else hangUp();
  }

  #release(): void {
    clearTimeout(this.#linger_timer);
    this.#settings.onReleased();
  }

  #settle(): boolean {
    if (this.#settled) return false;
    this.#settled = true;
    clearTimeout(this.#timer);
    clearTimeout(this.#check_timer);
    this.#settings.signal?.removeEventListener('abort', this.#onAbort);
    return true;
  }
}

function resultOf(headers: IncomingHttpHeaders): number {
  const value = headers[RESULT_HEADER];
  return typeof value === 'string' && /^-?\d{1,10}$/.test(value) ? Number(value) : TransportResult.BROKEN;
}
