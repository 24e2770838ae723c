/**
 * The SDK's end of one stream, a WebSocket that carries its sends, receives and settlements
 * (docs/reference/stream.md). A call on it has the same body and reply as over HTTP.
 */
import type { Socket } from 'node:net';
import type { WebSocket } from 'ws';
import { decodeFrame, encodeFrame, type Frame, FrameKind, STREAM_CALLS_MAX } from '../../common/stream_frames.js';
import { now, startTimeLimit, startTimer, stopTimer } from '../clock.js';
import { abortError, PhxQueueError } from '../errors.js';
import { onAbort, oncePerTurn } from '../waiting.js';
import type { Attempt } from './endpoint.js';
import { readReply } from './reply.js';
import type { StreamTarget } from './stream_opener.js';

/** A stream checks its server this many times within `failoverMs`. */
const CHECKS = 4;
/** An idle stream is not used after this time, which is shorter than the idle timeouts of the server and of proxies. */
const IDLE_MS_MAX = 30_000;
/** Calls avoid a stream on which one reply has been arriving for this long. Extensions must not wait behind it. */
const DOWNLOAD_MS_MAX = 200;
/** The server's clock may run faster than this one. A wait that it reports counts only with this share. */
const CLOCK_SHARE = 0.999;
/** The close code of RFC 6455 for a message that is too large. */
const CLOSE_TOO_LARGE = 1009;

/** The kind and the queue of a call. */
export interface StreamCall {
  readonly kind: number;
  readonly queue: string;
}

interface Pending {
  readonly onReply: (frame: Frame) => void;
  readonly onLoss: (code: string, problem: string) => void;
}

/** One WebSocket to a server. While no call waits, it does not keep the process alive. */
export class Stream {
  /** Whether the stream has broken with calls in progress, and before any reply, as behind a faulty proxy. */
  is_suspect = false;
  readonly #url: string;
  readonly #web_socket: WebSocket;
  readonly #socket: Socket;
  readonly #failover_ms: number;
  readonly #onReply: StreamTarget['onReply'];
  /** By id. An abandoned call stays as null until its reply arrives, because the server still counts it. */
  readonly #calls = new Map<number, Pending | null>();
  readonly #uncorkSoon = oncePerTurn(() => this.#uncork());
  #waiting = 0;
  #last_id = 0;
  #largest_body_bytes = 0;
  #has_replied = false;
  #has_ended = false;
  #is_corked = false;
  #heard_ms = now();
  /** Since when a frame has been arriving, if one is incomplete. */
  #partial_since_ms: number | undefined;
  #silent_checks = 0;
  #timer: NodeJS.Timeout | undefined;

  /** If a frame was too large for a proxy, `onTooLarge` gets the size of the largest request on this stream. */
  constructor(
    { url, failover_ms, onReply }: StreamTarget,
    web_socket: WebSocket,
    socket: Socket,
    onTooLarge: (body_bytes: number) => void,
  ) {
    this.#onReply = onReply;
    this.#url = url;
    this.#web_socket = web_socket;
    this.#socket = socket;
    this.#failover_ms = failover_ms;
    socket.prependListener('data', () => {
      this.#silent_checks = 0;
      this.#heard_ms = now();
      this.#partial_since_ms ??= this.#heard_ms;
    });
    const onFrame = (): void => {
      this.#partial_since_ms = undefined;
    };
    web_socket.on('ping', onFrame).on('pong', onFrame).on('message', onFrame);
    web_socket.on('message', (bytes: Buffer) => this.#onMessage(bytes));
    web_socket.on('error', ({ message }) => this.#end('unreachable', message));
    web_socket.on('close', (code) => {
      if (code === CLOSE_TOO_LARGE) onTooLarge(this.#largest_body_bytes);
      this.close();
    });
  }

  /** Whether a call may start. If not, the caller must `close` the stream and open another one. */
  get is_usable(): boolean {
    const is_stale = this.#waiting === 0 && now() - this.#heard_ms > IDLE_MS_MAX;
    return this.#web_socket.readyState === this.#web_socket.OPEN && !is_stale;
  }

  /** Whether further calls should use HTTP for now. */
  get is_full(): boolean {
    const is_downloading = this.#partial_since_ms !== undefined && now() - this.#partial_since_ms > DOWNLOAD_MS_MAX;
    return is_downloading || this.#calls.size >= STREAM_CALLS_MAX;
  }

  /** Like `Endpoint.send`. A subscription has no time limit, because the heartbeats find a dead server. */
  send({ kind, queue }: StreamCall, { body, timeout_ms, signal, receiving }: Attempt): Promise<unknown> {
    return new Promise((resolve, reject) => {
      do this.#last_id = (this.#last_id % 0xffff_ffff) + 1;
      while (this.#calls.has(this.#last_id));
      const [id, sent_ms] = [this.#last_id, now()];
      const finish = (): void => {
        if (kind === FrameKind.SUBSCRIBE && receiving !== undefined) receiving.held_ms += now() - sent_ms;
        this.#calls.set(id, null);
        this.#waiting -= 1;
        if (this.#waiting === 0) this.#socket.unref();
        cancelLimit?.();
        forgetSignal?.();
      };
      const abandon = (error: PhxQueueError): void => {
        finish();
        this.#write({ id, kind: FrameKind.CANCEL });
        reject(error);
      };
      const onLoss = (code: string, problem: string): void =>
        abandon(new PhxQueueError(code, `${this.#url} (${problem})`, { retryable: true, outcomeUnknown: true }));
      const onReply = ({ status, json, retry_after_ms, needs_confirmation, waited_ms, relayed }: Frame): void => {
        finish();
        if (status === 200) this.#onReply(queue, relayed);
        if (needs_confirmation) {
          // A handler may crash the process, so this frame must leave before one starts.
          this.#write({ id, kind: FrameKind.CONFIRM });
          this.#uncork();
        }
        if (receiving !== undefined) receiving.leased_ms = Math.min(now(), sent_ms + waited_ms * CLOCK_SHARE);
        const headers = {
          'content-type': 'json',
          'retry-after': retry_after_ms === 0 ? undefined : `${Math.ceil(retry_after_ms / 1_000)}`,
        };
        const reply = readReply({ url: this.#url, method: 'POST', status, headers }, json.toString());
        if (reply instanceof PhxQueueError) reject(reply);
        else resolve(reply);
      };
      const expire = (): void => onLoss('timeout', `no reply within ${Math.round(timeout_ms)} ms`);
      const cancelLimit = kind === FrameKind.SUBSCRIBE ? undefined : startTimeLimit(expire, timeout_ms);
      const forgetSignal = signal && onAbort(signal, () => abandon(abortError(signal, true)));
      this.#calls.set(id, { onReply, onLoss });
      this.#waiting += 1;
      if (this.#waiting === 1) this.#socket.ref();
      this.#largest_body_bytes = Math.max(this.#largest_body_bytes, body?.length ?? 0);
      this.#write({ id, kind, queue, json: body ?? '' });
      if (this.#timer === undefined) {
        this.#silent_checks = 0;
        this.#checkLater();
      }
    });
  }

  /** Ends the connection, which fails the calls in progress. */
  close(): void {
    this.#end('unreachable', 'the server closed the connection');
  }

  #onMessage(bytes: Buffer): void {
    const frame = decodeFrame(bytes);
    if (frame === null) this.#end('unreachable', 'the stream has a malformed frame');
    else if (frame.kind === FrameKind.REPLY) {
      this.#has_replied = true;
      this.#calls.get(frame.id)?.onReply(frame);
      this.#calls.delete(frame.id);
    }
  }

  /** The frames of one turn share a write, so that an ack and the next receive reach the master together. */
  #write(frame: Parameters<typeof encodeFrame>[0]): void {
    if (this.#has_ended) return;
    if (!this.#is_corked) {
      this.#is_corked = true;
      this.#socket.cork();
      this.#uncorkSoon();
    }
    this.#web_socket.send(encodeFrame(frame));
  }

  #uncork(): void {
    if (this.#is_corked) this.#socket.uncork();
    this.#is_corked = false;
  }

  /** It counts checks instead of time, so that a stall of this process is not a silence of the server. */
  #checkLater(): void {
    const check = (): void => {
      this.#timer = undefined;
      this.#silent_checks += 1;
      if (this.#calls.size === 0) return;
      if (this.#silent_checks < CHECKS) {
        this.#web_socket.ping();
        this.#checkLater();
      } else this.#end('timeout', `no reply to a heartbeat within ${this.#failover_ms} ms`);
    };
    this.#timer = startTimer(check, this.#failover_ms / CHECKS)?.unref();
  }

  #end(code: string, problem: string): void {
    if (this.#has_ended) return;
    this.#has_ended = true;
    this.is_suspect = !this.#has_replied && this.#calls.size > 0;
    stopTimer(this.#timer);
    this.#web_socket.terminate();
    for (const pending of this.#calls.values()) pending?.onLoss(code, problem);
  }
}
