/** Single HTTP requests to one server. */
import { setMaxListeners } from 'node:events';
import type { IncomingHttpHeaders } from 'node:http';
import type { ConnectionOptions } from 'node:tls';
import type { Dispatcher } from 'undici';
// This is undici's pool alone, because its index would install a global dispatcher. See scripts/build_undici.mjs.
import Pool from '#undici';
import { abortError, argumentError, fromProblem, PhxQueueError, type Problem } from '../errors.js';
import { onAbort } from '../waiting.js';

/** The largest reply: 8 MiB of messages, if JSON escapes every byte, and their other fields. */
const REPLY_BYTES_MAX = 64 * 1024 * 1024;
/** An idle connection is closed after this time, or earlier if the server announces a shorter one. */
const IDLE_MS_MAX = 30_000;
/** The statuses with which a proxy reports that the server behind it is busy or away. */
const PROXY_STATUSES: ReadonlySet<number> = new Set([408, 429, 502, 503, 504]);
/** The errors of a TLS handshake with a server that speaks plain HTTP. */
const PLAIN_HTTP_CODES: ReadonlySet<unknown> = new Set([
  'EPROTO',
  'ERR_SSL_WRONG_VERSION_NUMBER',
  'ERR_SSL_PACKET_LENGTH_TOO_LONG',
]);

/** The TLS settings for `https:` URLs, as in `tls.connect`. */
export type TlsOptions = Pick<
  ConnectionOptions,
  'ca' | 'cert' | 'key' | 'pfx' | 'passphrase' | 'servername' | 'rejectUnauthorized' | 'checkServerIdentity'
>;

/** One attempt of a request. */
export interface Attempt {
  readonly method: string;
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Buffer | undefined;
  readonly timeout_ms: number;
  readonly signal: AbortSignal | undefined;
}

/** The status line and the headers of a reply. */
interface ReplyHead {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
}

/** One server and the connections to it. Idle connections do not keep the process alive. */
export class Endpoint {
  /** The URL without a trailing slash. */
  readonly url: string;
  readonly #base_path: string;
  readonly #pool: Dispatcher;
  /** Destroys the sockets that are still connecting, which the pool does not know yet. */
  readonly #closing = new AbortController();

  constructor(text: string, tls: TlsOptions | undefined) {
    const { origin, pathname } = parseUrl(text);
    const { signal } = this.#closing;
    setMaxListeners(0, signal);
    this.#base_path = pathname.replace(/\/+$/, '');
    this.url = origin + this.#base_path;
    const limits = { headersTimeout: 0, bodyTimeout: 0, keepAliveMaxTimeout: IDLE_MS_MAX };
    this.#pool = new Pool(origin, { connect: { ...tls, signal }, ...limits });
  }

  /** Resolves to the reply: parsed if it is JSON, undefined if it is empty, and otherwise as text. */
  send({ method, path, headers, body, timeout_ms, signal }: Attempt): Promise<unknown> {
    return new Promise((resolve, reject) => {
      /** Set when undici starts to write the request. A request that fails earlier was certainly not sent. */
      let started: Dispatcher.DispatchController | undefined;
      let failure: PhxQueueError | undefined;
      let head: ReplyHead = { status: 0, headers: {} };
      const chunks: Buffer[] = [];
      let bytes = 0;
      const isUnknown = (): boolean => started !== undefined && method !== 'GET';
      const finish = (): void => {
        clearTimeout(timer);
        forgetSignal?.();
      };
      const fail = (error: PhxQueueError): void => {
        if (failure !== undefined) return;
        failure = error;
        finish();
        reject(error);
        started?.abort(error);
      };
      const drop = (code: string, problem: string, cause?: Error): void => {
        const details = { retryable: true, outcomeUnknown: isUnknown(), cause };
        fail(new PhxQueueError(code, `${this.url} (${problem})`, details));
      };
      const timer = setTimeout(() => drop('timeout', `no reply within ${Math.round(timeout_ms)} ms`), timeout_ms);
      const forgetSignal = signal && onAbort(signal, () => fail(abortError(signal, isUnknown())));
      const handler: Dispatcher.DispatchHandler = {
        onRequestStart: (controller) => {
          started = controller;
          if (failure !== undefined) controller.abort(failure);
        },
        onResponseStart: (_, status, reply_headers) => {
          head = { status, headers: reply_headers };
        },
        onResponseData: (_, chunk) => {
          bytes += chunk.length;
          if (bytes <= REPLY_BYTES_MAX) chunks.push(chunk);
          else fail(this.#badReply(method, head, `more than ${REPLY_BYTES_MAX} bytes`));
        },
        onResponseEnd: () => {
          finish();
          const reply = this.#read(method, head, Buffer.concat(chunks).toString());
          if (reply instanceof PhxQueueError) reject(reply);
          else resolve(reply);
        },
        onResponseError: (_, error) => drop('unreachable', describe(error), error),
      };
      this.#pool.dispatch({ method, path: this.#base_path + path, headers, body: body ?? null }, handler);
    });
  }

  /** Closes all connections, which fails the requests in progress. */
  close(): void {
    this.#pool.destroy(() => undefined);
    this.#closing.abort();
  }

  /** Returns the reply's content, or the error that it reports. */
  #read(method: string, response: ReplyHead, text: string): unknown {
    const { status, headers } = response;
    let content: unknown = text === '' ? undefined : text;
    try {
      if (text !== '' && headers['content-type']?.includes('json')) content = JSON.parse(text);
    } catch {
      return this.#badReply(method, response, 'invalid JSON');
    }
    if (status >= 200 && status < 300) return content;
    if (isProblem(content)) return fromProblem({ ...content, status }, retryAfterMs(response));
    return this.#badReply(method, response, 'no problem document');
  }

  #badReply(method: string, response: ReplyHead, content: string): PhxQueueError {
    const { status } = response;
    const retryable = PROXY_STATUSES.has(status);
    const hint = retryable ? '' : ': is it a PhxQueue server?';
    const outcomeUnknown = method !== 'GET' && (status < 300 || status >= 500);
    const details = { retryable, outcomeUnknown, status, retryAfterMs: retryAfterMs(response) };
    return new PhxQueueError('bad_reply', `${this.url} answered with HTTP ${status} and ${content}${hint}`, details);
  }
}

function parseUrl(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url?.username || url?.password) throw argumentError('a URL must not contain credentials: pass an API key');
  if (url?.protocol === 'http:' || url?.protocol === 'https:') return url;
  throw argumentError(`${JSON.stringify(text)} is not a URL such as http://127.0.0.1:7400`);
}

function isProblem(content: unknown): content is Problem {
  return typeof content === 'object' && content !== null && 'code' in content && typeof content.code === 'string';
}

/** Reads Retry-After, which holds seconds or a date. */
function retryAfterMs({ headers }: ReplyHead): number | undefined {
  const text = headers['retry-after'] ?? '';
  const wait_ms = /^\d+$/.test(text) ? Number(text) * 1000 : Date.parse(text) - Date.now();
  return Number.isNaN(wait_ms) ? undefined : Math.max(0, wait_ms);
}

function describe(error: NodeJS.ErrnoException): string {
  if (error.code === 'ECONNREFUSED') return 'connection refused';
  if (error.code === 'ENOTFOUND') return 'unknown host';
  if (error.code === 'UND_ERR_SOCKET') return 'the server closed the connection';
  if (PLAIN_HTTP_CODES.has(error.code)) return 'the TLS handshake failed: does the server use plain http?';
  return error.message || String(error.code);
}
