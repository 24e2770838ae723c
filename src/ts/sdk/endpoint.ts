/**
 * Single HTTP requests to one server. This uses node:http and not undici, because an ES module bundle cannot load
 * undici without a shim for `require`, and the SDK's requests are batches, whose overhead hardly counts.
 */
import { Agent as HttpAgent, request as httpRequest, type IncomingMessage, type OutgoingHttpHeaders } from 'node:http';
import { Agent as HttpsAgent, request as httpsRequest } from 'node:https';
import type { ConnectionOptions } from 'node:tls';
import { abortError, argumentError, fromProblem, PhxQueueError, type Problem } from './errors.js';

/** The largest reply: 8 MiB of messages, if JSON escapes every byte, and their other fields. */
const REPLY_BYTES_MAX = 64 * 1024 * 1024;
/** An idle connection is closed after this time, or earlier if the server announces a shorter one. */
const IDLE_MS_MAX = 30_000;
/** The statuses with which a proxy reports that the server behind it is busy or away. */
const PROXY_STATUSES: ReadonlySet<number> = new Set([408, 429, 502, 503, 504]);

/** The TLS settings for `https:` URLs, as in `tls.connect`. */
export type TlsOptions = Pick<
  ConnectionOptions,
  'ca' | 'cert' | 'key' | 'pfx' | 'passphrase' | 'servername' | 'rejectUnauthorized' | 'checkServerIdentity'
>;

/** One attempt of a request. */
export interface Attempt {
  readonly method: string;
  readonly path: string;
  readonly headers: OutgoingHttpHeaders;
  readonly body: Buffer | undefined;
  readonly timeout_ms: number;
  readonly signal: AbortSignal | undefined;
}

/** One server and the connections to it. Idle connections do not keep the process alive. */
export class Endpoint {
  /** The URL without a trailing slash. */
  readonly url: string;
  readonly #is_tls: boolean;
  readonly #agent: HttpAgent;

  constructor(text: string, tls: TlsOptions | undefined) {
    const url = parseUrl(text);
    const options = { keepAlive: true, noDelay: true, timeout: IDLE_MS_MAX };
    this.url = `${url.origin}${url.pathname.replace(/\/+$/, '')}`;
    this.#is_tls = url.protocol === 'https:';
    this.#agent = this.#is_tls ? new HttpsAgent({ ...tls, ...options }) : new HttpAgent(options);
  }

  /** Resolves to the reply: parsed if it is JSON, undefined if it is empty, and otherwise as text. */
  send({ method, path, headers, body, timeout_ms, signal }: Attempt): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const send = this.#is_tls ? httpsRequest : httpRequest;
      const request = send(this.url + path, { method, headers, agent: this.#agent });
      let may_have_arrived = false;
      const finish = (): void => {
        clearTimeout(timer);
        signal?.removeEventListener('abort', abort);
      };
      const fail = (error: PhxQueueError): void => {
        finish();
        reject(error);
        request.destroy();
      };
      const drop = (code: string, problem: string, cause?: Error): void => {
        const details = { retryable: true, outcomeUnknown: may_have_arrived && method !== 'GET', cause };
        fail(new PhxQueueError(code, `${this.url} (${problem})`, details));
      };
      const abort = (): void => signal && fail(abortError(signal, may_have_arrived && method !== 'GET'));
      const onError = (error: Error): void => drop('unreachable', describe(error), error);
      const onConnect = (): void => {
        may_have_arrived = true;
      };
      const timer = setTimeout(() => drop('timeout', `no reply within ${Math.round(timeout_ms)} ms`), timeout_ms);
      signal?.addEventListener('abort', abort);
      request.on('error', onError).on('socket', (socket) => {
        if (request.reusedSocket) onConnect();
        else socket.once(this.#is_tls ? 'secureConnect' : 'connect', onConnect);
      });
      request.on('response', (response) => {
        const chunks: Buffer[] = [];
        let bytes = 0;
        response.on('error', onError).on('data', (chunk: Buffer) => {
          bytes += chunk.length;
          if (bytes <= REPLY_BYTES_MAX) chunks.push(chunk);
          else fail(this.#badReply(method, response, `more than ${REPLY_BYTES_MAX} bytes`));
        });
        response.on('end', () => {
          finish();
          const reply = this.#read(method, response, Buffer.concat(chunks).toString());
          if (reply instanceof PhxQueueError) reject(reply);
          else resolve(reply);
        });
      });
      request.end(body);
    });
  }

  /** Closes all connections, which fails the requests in progress. */
  close(): void {
    this.#agent.destroy();
  }

  /** Returns the reply's content, or the error that it reports. */
  #read(method: string, response: IncomingMessage, text: string): unknown {
    const { statusCode: status = 0, headers } = response;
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

  #badReply(method: string, response: IncomingMessage, content: string): PhxQueueError {
    const { statusCode: status = 0 } = response;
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
function retryAfterMs({ headers }: IncomingMessage): number | undefined {
  const text = headers['retry-after'] ?? '';
  const wait_ms = /^\d+$/.test(text) ? Number(text) * 1000 : Date.parse(text) - Date.now();
  return Number.isNaN(wait_ms) ? undefined : Math.max(0, wait_ms);
}

function describe(error: NodeJS.ErrnoException): string {
  if (error.code === 'ECONNREFUSED') return 'connection refused';
  if (error.code === 'ENOTFOUND') return 'unknown host';
  if (error.code === 'EPROTO') return 'the TLS handshake failed: does the server use plain http?';
  return error.message || String(error.code);
}
