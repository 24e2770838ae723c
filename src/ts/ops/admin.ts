/** The admin port: health checks for supervisors and load balancers, Prometheus metrics, and a JSON status page. */

import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import { pipeline } from 'node:stream/promises';
import type { Registry } from 'prom-client';
import { bind } from '../common/net/bind.js';
import { node_http } from '../common/net/node_http.js';
import { assert, errorMessage, PhxError } from '../errors.js';
import { MetricsPage } from './metrics_page.js';

const HEADER_BYTES_MAX = 8 * 1024;
const CONNECTIONS_MAX = 64;
const REQUEST_MS_MAX = 10_000;
/** A client that reads nothing of the metrics for this long loses its connection, which is one of few. */
const STALLED_MS = 30_000;
/** A smaller page of metrics has a Content-Length, which simple clients need. A larger one is sent in chunks. */
const WHOLE_PAGE_BYTES_MAX = 256 * 1024;
const PAGES: readonly string[] = ['/healthz', '/readyz', '/metrics', '/status'];

/** The result of a health or readiness check. `reason` explains a failure. */
export interface Condition {
  readonly ok: boolean;
  readonly reason: string;
}

/** Options of `AdminServer`. */
export interface AdminOptions {
  readonly host: string;
  /** 0 picks a free port. */
  readonly port: number;
  readonly registry: Registry;
  /** The liveness check. A supervisor should restart the process if it fails. */
  readonly health: () => Condition;
  /** The readiness check: whether the process can serve. */
  readonly ready: () => Condition;
  /** Returns the server-specific part of `/status`, which must be serializable as JSON. */
  readonly status: () => Readonly<Record<string, unknown>>;
}

interface Page {
  readonly status: number;
  readonly type: string;
  readonly text: string | Buffer;
  /** The parts that follow `text`. */
  readonly rest?: AsyncIterable<Buffer>;
}

/** The HTTP server for `/healthz`, `/readyz`, `/metrics` and `/status`. */
export class AdminServer {
  readonly #http: Server;
  readonly #options: AdminOptions;
  readonly #metrics: MetricsPage;

  private constructor(options: AdminOptions) {
    this.#options = options;
    this.#metrics = new MetricsPage(options.registry);
    const limits = { maxHeaderSize: HEADER_BYTES_MAX, requestTimeout: REQUEST_MS_MAX, headersTimeout: REQUEST_MS_MAX };
    this.#http = node_http.createServer(limits, (request, response) => this.#serve(request, response));
    // Without this undocumented property, Node.js drops the reply to a client that has closed its sending side.
    Reflect.set(this.#http, 'httpAllowHalfOpen', true);
    this.#http.maxConnections = CONNECTIONS_MAX;
  }

  /** Starts listening. Throws PhxError CONFIG if the address is unavailable. */
  static async listen(options: AdminOptions): Promise<AdminServer> {
    const server = new AdminServer(options);
    await bind(server.#http, { host: options.host, port: options.port }).catch((cause: unknown) => {
      throw new PhxError('CONFIG', `the admin port ${errorMessage(cause)}`, { cause });
    });
    return server;
  }

  get port(): number {
    const address = this.#http.address();
    assert(typeof address === 'object' && address !== null, 'the admin server must be listening');
    return address.port;
  }

  async close(): Promise<void> {
    const closed = new Promise<void>((resolve) => this.#http.close(() => resolve()));
    this.#http.closeAllConnections();
    await closed;
  }

  #serve(request: IncomingMessage, response: ServerResponse): void {
    // Discard any request body.
    request.resume();
    this.#page(request).then(
      (page) => send(response, page),
      (error: unknown) => send(response, text(500, `cannot render the page: ${String(error)}`)),
    );
  }

  async #page({ method, url = '' }: IncomingMessage): Promise<Page> {
    const path = url.split('?')[0] ?? '';
    if (!PAGES.includes(path)) return text(404, `no such page; there are ${PAGES.join(', ')}`);
    if (method !== 'GET' && method !== 'HEAD') return text(405, 'only GET and HEAD are allowed');
    if (path === '/healthz') return condition(this.#options.health());
    if (path === '/readyz') return condition(this.#options.ready());
    if (path === '/status') return json(this.#status());
    const [type, rest] = [this.#options.registry.contentType, this.#metrics.parts()];
    const parts: Buffer[] = [];
    for (let bytes = 0; bytes < WHOLE_PAGE_BYTES_MAX; ) {
      const { value: part } = await rest.next();
      if (part === undefined) return { status: 200, type, text: Buffer.concat(parts) };
      parts.push(part);
      bytes += part.length;
    }
    return { status: 200, type, text: Buffer.concat(parts), rest };
  }

  #status(): unknown {
    const { health, ready, status } = this.#options;
    return { pid: process.pid, uptime_s: Math.round(process.uptime()), health: health(), ready: ready(), ...status() };
  }
}

function json(value: unknown): Page {
  return { status: 200, type: 'application/json', text: `${JSON.stringify(value, null, 2)}\n` };
}

function condition({ ok, reason }: Condition): Page {
  return ok ? text(200, 'ok') : text(503, reason);
}

function text(status: number, line: string): Page {
  return { status, type: 'text/plain; charset=utf-8', text: `${line}\n` };
}

function send(response: ServerResponse, { status, type, text, rest }: Page): void {
  if (rest === undefined) {
    response.writeHead(status, { 'Content-Type': type, 'Content-Length': Buffer.byteLength(text) }).end(text);
    return;
  }
  response.setTimeout(STALLED_MS).writeHead(status, { 'Content-Type': type }).write(text);
  // After a failure, the connection closes without the last chunk, so the client knows that the page is incomplete.
  pipeline(rest, response).catch(() => response.destroy());
}
