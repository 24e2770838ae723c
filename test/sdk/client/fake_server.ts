/** HTTP servers on loopback whose replies a test scripts, and proxies that damage the traffic to a real gateway. */
import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders, type ServerResponse } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { text } from 'node:stream/consumers';
import type { ExecutionContext } from 'ava';

export interface Seen {
  readonly method: string;
  readonly path: string;
  readonly headers: IncomingHttpHeaders;
  readonly body: ReturnType<typeof JSON.parse>;
}

/** A reply, or what to do instead of one. */
export type Answer = { status?: number; headers?: Record<string, string>; body?: unknown } | 'hang' | 'reset';

export function problem(status: number, code: string, fields: object = {}) {
  return {
    status,
    body: { status, code, detail: `detail of ${code}`, retryable: false, outcome_unknown: false, ...fields },
  };
}

/** Starts a server that records its requests in `seen`. */
export async function fakeServer(
  t: ExecutionContext,
  answer: (request: Seen, signal: AbortSignal) => Answer | Promise<Answer>,
) {
  const seen: Seen[] = [];
  const server = createServer(async (request, response) => {
    const hang_up = new AbortController();
    response.on('close', () => hang_up.abort());
    try {
      const { method = '', url: path = '', headers } = request;
      const json = await text(request);
      const entry = { method, path, headers, body: json === '' ? undefined : JSON.parse(json) };
      seen.push(entry);
      reply(response, await answer(entry, hang_up.signal));
    } catch {
      response.destroy();
    }
  });
  // After a stall, the server could otherwise close an idle connection just as the client reuses it.
  server.keepAliveTimeout = 0;
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const close = () => server.close().closeAllConnections();
  t.teardown(close);
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, seen, close };
}

/** A URL that refuses connections. Its port belongs to an outgoing connection, so no other test can listen on it. */
export async function refusingUrl(t: ExecutionContext): Promise<string> {
  const { url } = await fakeServer(t, () => 'hang');
  const socket = connect(Number(new URL(url).port), '127.0.0.1').on('error', () => undefined);
  await once(socket, 'connect');
  t.teardown(() => socket.destroy());
  return `http://127.0.0.1:${socket.localPort}`;
}

/** Starts a proxy. `intercept` may call `forward`, now or later, to pass a request on to `target`. */
export function proxy(
  t: ExecutionContext,
  target: string,
  intercept: (
    request: Seen,
    forward: () => Promise<{ status: number; body: Seen['body'] }>,
  ) => Answer | Promise<Answer>,
) {
  return fakeServer(t, (request, signal) =>
    intercept(request, async () => {
      const { method, path, body } = request;
      const content = body && { body: JSON.stringify(body), headers: { 'content-type': 'application/json' } };
      const response = await fetch(target + path, { method, ...content, ...(path.endsWith('/receive') && { signal }) });
      const json = await response.text();
      return { status: response.status, body: json.startsWith('{') ? JSON.parse(json) : undefined };
    }),
  );
}

function reply(response: ServerResponse, answer: Answer): void {
  if (answer === 'reset') response.destroy();
  if (typeof answer === 'string') return;
  const { status = 200, headers, body } = answer;
  const is_text = typeof body === 'string';
  response.writeHead(status, { 'content-type': is_text ? 'text/html' : 'application/json', ...headers });
  response.end(is_text ? body : JSON.stringify(body));
}
