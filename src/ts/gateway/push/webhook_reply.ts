/** Reads the reply to a pushed request, within limits on its time and size. */

import type { ClientRequest, IncomingMessage } from 'node:http';
import type { PeerCertificate } from 'node:tls';
import { parseHttpDate } from '../../common/net/http_date.js';
import { SECRET_PREFIX } from '../../common/queue_api/push_credentials.js';
import { cutToLength, LOG_HEADING, STACK_HEADING } from '../../common/text/error_text.js';
import { errorMessage } from '../../errors.js';
import type { PushSettings } from '../../protocol/messages.js';
import { PUSH_HEADERS_BYTES_MAX, replacedSecretsOf } from '../../protocol/queues/push.js';

/** The longest wait that a `Retry-After` header can ask for. */
export const RETRY_AFTER_MS_MAX = 3_600_000;
/** The limit of a reply's status line and headers. */
export const HEAD_BYTES_MAX = 64 * 1024;
/** A longer body is not read to its end, which costs the connection. */
const BODY_BYTES_MAX = 64 * 1024;
/** How long the body may take after the status. The status alone decides the outcome. */
const BODY_MS_MAX = 1_000;
/** How much of the body an error repeats. */
const EXCERPT_LENGTH_MAX = 256;
/** A header value that begins within the excerpt must be read to its end to be hidden. Escapes can triple its length. */
const KEPT_BYTES_MAX = 4 * EXCERPT_LENGTH_MAX + 3 * PUSH_HEADERS_BYTES_MAX;
/** A shorter part of a header value is no credential, and hiding it would garble replies. */
const HIDDEN_LENGTH_MIN = 4;

const UNTRUSTED = /SELF_SIGNED|^UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)|^CERT_(UNTRUSTED|SIGNATURE_FAILURE)$/;
/** What OpenSSL makes of a reply in plain text. The error's code is only EPROTO. */
const NOT_TLS = /wrong version number|packet length too long/;

const SWITCHING_PROTOCOLS = 101;
const SWITCHED = 'the receiver has switched to another protocol';

/** The end of a request. */
export interface WebhookReply {
  /** 0 if no reply arrived. */
  readonly status: number;
  /** The status, or why no reply arrived. */
  readonly summary: string;
  /** The start of the body, unless the status is a success. */
  readonly body: string;
  /** The wait that the receiver has asked for, within its limit; 0 means none. */
  readonly retry_after_ms: number;
}

/** The reply of a request that has failed before a status arrived. */
export function noReply(summary: string): WebhookReply {
  return { status: 0, summary, body: '', retry_after_ms: 0 };
}

/** Whether a status acknowledges the message. */
export function isSuccess(status: number): boolean {
  return status >= 200 && status < 300;
}

/** Converts a `Retry-After` header, which has seconds or a date, to a bounded wait. Anything else gives 0. */
export function parseRetryAfter(text: string, now_ms: number): number {
  const wait_ms = /^\d+$/.test(text) ? Number(text) * 1_000 : parseHttpDate(text) - now_ms;
  return wait_ms > 0 ? Math.min(Math.ceil(wait_ms), RETRY_AFTER_MS_MAX) : 0;
}

/** The secrets, the custom headers' values and their words, each also as JSON and URLs escape it. Longest first. */
export function hiddenTextsOf(settings: PushSettings): string[] {
  const { secret = '', headers = [] } = settings.credentials ?? {};
  const keys = [{ secret }, ...replacedSecretsOf(settings)].map((each) => each.secret.slice(SECRET_PREFIX.length));
  const texts = [...keys, ...headers.flatMap(({ value }) => [value, ...value.split(/[\s,;]+/)])];
  const spellings = texts
    .filter((text) => text.length >= HIDDEN_LENGTH_MIN)
    .flatMap((text) => {
      const json = JSON.stringify(text).slice(1, -1);
      return [text, json, json.replaceAll('/', '\\/'), encodeURIComponent(text)];
    });
  return [...new Set(spellings)].sort((one, other) => other.length - one.length);
}

/**
 * Describes a failed request for the status of its message. Some receivers echo a request, so `hidden` is blanked, and the
 * reply becomes the log of the attempt, which is content.
 */
export function failureReason({ summary, body }: WebhookReply, hidden: readonly string[]): string {
  const blanked = hidden.reduce((text, value) => text.replaceAll(value, '*'.repeat(value.length)), body);
  const excerpt = cutToLength(blanked, EXCERPT_LENGTH_MAX)
    .replace(/[\s\p{Cc}]+/gu, ' ')
    .trim();
  return excerpt === '' ? summary : summary + STACK_HEADING + LOG_HEADING + excerpt;
}

/** Reads the reply to one request. It calls `onEnd` exactly once. */
export class ReplyReader {
  readonly #onEnd: (reply: WebhookReply) => void;
  readonly #timer: NodeJS.Timeout;
  readonly #clock_offset_ms: number;
  #body_timer: NodeJS.Timeout | undefined;
  #request: ClientRequest | undefined;
  /** The bytes that have arrived while the headers were incomplete. */
  #head = '';
  #status = 0;
  #retry_after_ms = 0;
  readonly #chunks: Buffer[] = [];
  #bytes = 0;
  #has_ended = false;

  /** `now_ms` is the cluster's time. */
  constructor(timeout_ms: number, now_ms: number, onEnd: (reply: WebhookReply) => void) {
    this.#clock_offset_ms = now_ms - performance.now();
    this.#onEnd = onEnd;
    this.#timer = setTimeout(() => this.cancel(`no reply within ${timeout_ms} ms`), timeout_ms);
  }

  /** Ends the request, and closes its connection. A status that has arrived still counts. */
  cancel(why: string): void {
    if (this.#has_ended) return;
    this.#end(why);
    this.#request?.destroy();
  }

  /** Listens for the reply to a request. */
  read(request: ClientRequest): void {
    this.#request = request;
    request.on('error', (error) => this.#onError(error));
    request.once('upgrade', (_response, socket) => {
      socket.destroy();
      this.#end(SWITCHED);
    });
    const keepHead = (chunk: Buffer): void => {
      this.#head += chunk.toString('latin1', 0, HEAD_BYTES_MAX - this.#head.length);
    };
    // The listener must run before the parser, which may fail on the same chunk.
    request.once('socket', (socket) => socket.prependListener('data', keepHead));
    request.once('response', (response) => {
      response.socket.off('data', keepHead);
      this.#onResponse(response);
    });
  }

  #onResponse(response: IncomingMessage): void {
    const { statusCode: status = 0, headers } = response;
    if (status === SWITCHING_PROTOCOLS) this.cancel(SWITCHED);
    if (this.#has_ended) return;
    this.#status = status;
    if (!isSuccess(status)) {
      // A date in Retry-After is on the receiver's clock.
      const now_ms = parseHttpDate(String(headers.date)) || performance.now() + this.#clock_offset_ms;
      this.#retry_after_ms = parseRetryAfter(String(headers['retry-after']).trim(), now_ms);
    }
    response
      .on('data', (chunk: Buffer) => this.#onBody(chunk))
      .once('close', () => this.#end('the reply has no status'));
    if (status === 204 || headers['content-length'] === '0') return;
    this.#body_timer = setTimeout(() => this.cancel('the reply is too slow'), BODY_MS_MAX);
  }

  #onBody(chunk: Buffer): void {
    if (!isSuccess(this.#status) && this.#bytes < KEPT_BYTES_MAX) {
      this.#chunks.push(chunk.subarray(0, KEPT_BYTES_MAX - this.#bytes));
    }
    this.#bytes += chunk.length;
    if (this.#bytes > BODY_BYTES_MAX) this.cancel('the reply is too long');
  }

  #onError(error: NodeJS.ErrnoException): void {
    // The receiver has done its work even if its headers are too long or malformed.
    if (error.code?.startsWith('HPE_')) this.#status ||= finalStatusIn(this.#head);
    // Node.js reports the failures of several addresses as one error without a message.
    this.#end(explain(error instanceof AggregateError ? error.errors[0] : error));
  }

  #end(why: string): void {
    if (this.#has_ended) return;
    this.#has_ended = true;
    clearTimeout(this.#timer);
    clearTimeout(this.#body_timer);
    const status = this.#status;
    const body = this.#chunks.length === 0 ? '' : Buffer.concat(this.#chunks).toString();
    const retry_after_ms = this.#retry_after_ms;
    this.#onEnd(status === 0 ? noReply(why) : { status, summary: `HTTP ${status}`, body, retry_after_ms });
  }
}

/** OpenSSL's own messages name no remedy, and most do not fit into the 80 characters of a group's status. */
function explain(error: NodeJS.ErrnoException & { readonly cert?: PeerCertificate }): string {
  const [code, message] = [error.code ?? '', errorMessage(error)];
  if (UNTRUSTED.test(code)) return 'untrusted certificate: check its chain, or add its CA to NODE_EXTRA_CA_CERTS';
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID') {
    return `the certificate is for another host: ${error.cert?.subjectaltname ?? error.cert?.subject?.CN}`;
  }
  return NOT_TLS.test(message) ? "the receiver does not speak TLS: check the URL's scheme and port" : message;
}

/** Returns the status that follows the interim replies at the start of a reply, or 0 if there is none. */
function finalStatusIn(head: string): number {
  const final = head.split('\r\n\r\n').find((each) => !/^HTTP\/1\.\d 1/.test(each)) ?? '';
  return Number(/^HTTP\/1\.\d ([2-9]\d\d)\s/.exec(final)?.[1] ?? 0);
}
