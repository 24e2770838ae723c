import { lookup } from 'node:dns';
import { isIP, type LookupFunction } from 'node:net';
// Importing undici's index would install a global dispatcher.
import Pool from 'undici/lib/dispatcher/pool.js';
import { addressTimeout } from '../../common/net/address_timeout.js';
import type { PushAssignment, PushSettings } from '../../protocol/messages.js';
import type { AddressFilter } from './address_filter.js';
import { adaptParsers } from './reply_parser.js';
import { sharedResolver } from './shared_resolver.js';
import { hiddenTextsOf, ReplyReader, type WebhookReply } from './webhook_reply.js';
import { type PushedMessage, WebhookHeaders } from './webhook_request.js';

const CONNECT_MS_MAX = 10_000;
const REPLY_HEADERS_BYTES_MAX = 64 * 1024;

/** All groups share it, because they share the thread pool of the process. */
const SYSTEM_RESOLVER = sharedResolver((host, callback) => lookup(host, { all: true }, callback));

/** The host, without brackets, and the port that a URL leads to. */
export function destinationOf({ hostname, port, protocol }: URL): { host: string; port: number } {
  return { host: hostname.replace(/^\[|\]$/g, ''), port: Number(port) || (protocol === 'https:' ? 443 : 80) };
}

/**
 * Returns the `lookup` option for a socket. The socket gets only the addresses that have passed the filter, so a name
 * cannot change between the check and the connection.
 */
export function filteredLookup(filter: AddressFilter, port: number, resolve = SYSTEM_RESOLVER): LookupFunction {
  return (host, { all }, callback) =>
    resolve(host, (error, found) => {
      if (error !== null) return callback(error, []);
      const allowed = found.filter(({ address }) => filter.refusal(host, address, port) === null);
      const [first] = allowed;
      if (first === undefined) callback(new Error(filter.refusal(host, found[0]?.address ?? '', port) ?? ''), []);
      else if (all === true) callback(null, allowed);
      else callback(null, first.address, first.family);
    });
}

/** Posts the messages of one group to its URL. It follows no redirect, and uses no proxy. */
export class WebhookClient {
  readonly settings: PushSettings;
  readonly filter: AddressFilter;
  /** The texts that no error may repeat. */
  readonly hidden: readonly string[];
  readonly #path: string;
  readonly #headers: WebhookHeaders;
  readonly #pool: Pool;
  /** Set if the URL has a refused IP address. A socket does not look such a host up. */
  readonly #refusal: string | null;

  constructor(assignment: PushAssignment, settings: PushSettings, filter: AddressFilter) {
    const url = new URL(settings.url);
    const { host, port } = destinationOf(url);
    this.settings = settings;
    this.filter = filter;
    this.hidden = hiddenTextsOf(settings);
    this.#path = url.pathname + url.search;
    this.#headers = new WebhookHeaders(assignment, settings);
    this.#refusal = isIP(host) === 0 ? null : filter.refusal(host, host, port);
    this.#pool = new Pool(url.origin, {
      connections: settings.concurrency,
      connect: { lookup: filteredLookup(filter, port), timeout: CONNECT_MS_MAX, ...addressTimeout() },
      maxHeaderSize: REPLY_HEADERS_BYTES_MAX,
      // `ReplyReader` limits the time of the whole request.
      headersTimeout: 0,
      bodyTimeout: 0,
    });
    adaptParsers(this.#pool);
  }

  /** Starts a request, and returns the means to cancel it. `onEnd` is called once, and never before this returns. */
  post(message: PushedMessage, now_ms: number, onEnd: (reply: WebhookReply) => void): Pick<ReplyReader, 'cancel'> {
    const reader = new ReplyReader(this.settings.timeout_ms, now_ms, (reply) => queueMicrotask(() => onEnd(reply)));
    if (this.#refusal !== null) reader.cancel(this.#refusal);
    else {
      const headers = this.#headers.of(message, now_ms);
      this.#pool.dispatch({ method: 'POST', path: this.#path, headers, body: message.body }, reader);
    }
    return reader;
  }

  /** Closes the connections once the requests in flight have ended. */
  close(): void {
    this.#pool.close().catch(() => undefined);
  }
}
