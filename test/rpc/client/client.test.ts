/** Tests the RPC client against our server, imitations of the C++ server, and faulty servers. */

import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { PhxError } from '../../../src/ts/errors.js';
import { type RpcAddress, RpcClient, type RpcClientOptions } from '../../../src/ts/rpc/client/client.js';
import { type RpcAnswer, RpcServer } from '../../../src/ts/rpc/server/server.js';
import { until } from '../../support/waiting.js';

const BODY = Buffer.from('body');
/** Longer than any test runs, so that these timeouts never fire by accident. */
const FOREVER_MS = 120_000;

async function serve(t: ExecutionContext, run: (body: Uint8Array) => Promise<RpcAnswer>): Promise<RpcServer> {
  const server = await RpcServer.listen({
    host: '127.0.0.1',
    port: 0,
    service: 'store',
    methods: { Get: run },
    logger: SILENT_LOGGER,
  });
  t.teardown(() => server.close(0));
  return server;
}

/** Starts a TCP server that records each read as one request and passes it to `onRequest`. It counts connections. */
async function rawServer(t: ExecutionContext, onRequest: (socket: Socket, text: string) => void) {
  const sockets = new Set<Socket>();
  const seen = { connections: 0, requests: [] as string[] };
  const server = createServer((socket) => {
    seen.connections += 1;
    sockets.add(socket);
    socket.on('error', () => undefined);
    socket.on('data', (piece) => {
      seen.requests.push(piece.toString('latin1'));
      onRequest(socket, piece.toString('latin1'));
    });
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.teardown(() => {
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  return { address: addressOf(server), seen };
}

function addressOf(server: { address(): unknown }): RpcAddress {
  const address = server.address();
  if (typeof address !== 'object' || address === null || !('port' in address))
    throw new Error('the server is not listening');
  return { ip: '127.0.0.1', port: Number(address.port) };
}

function client(t: ExecutionContext, options: RpcClientOptions = {}): RpcClient {
  const opened = new RpcClient({ socket_timeout_ms: FOREVER_MS, connect_timeout_ms: FOREVER_MS, ...options });
  t.teardown(() => opened.close());
  return opened;
}

async function failure(t: ExecutionContext, call: Promise<unknown>): Promise<PhxError> {
  const error = await t.throwsAsync(call, { instanceOf: PhxError });
  if (error === undefined) throw new Error('the call did not fail');
  return error;
}

test('returns the result and the body, and reuses connections', async (t) => {
  const server = await serve(t, async (body) => ({ result: 10102, body: [body, Buffer.from('!')] }));
  const rpc = client(t);
  for (let calls = 0; calls < 5; calls += 1) {
    const reply = await rpc.call({ ip: '127.0.0.1', port: server.port }, 'store', 'Get', BODY);
    t.is(reply.result, 10102);
    t.is(Buffer.from(reply.body).toString(), 'body!');
  }
  // The pool may open a second connection before it notices that the first one is free.
  t.true(server.stats().connections <= 2);
});

test('sends and receives large bodies', async (t) => {
  const server = await serve(t, async (body) => ({ result: 0, body: [body] }));
  const large = Buffer.alloc(5_000_000, 'abcdefg');
  const reply = await client(t).call({ ip: '127.0.0.1', port: server.port }, 'store', 'Get', large);
  t.is(Buffer.compare(reply.body, large), 0);
});

test('concurrent calls share at most connections_max connections', async (t) => {
  const server = await serve(t, async (body) => ({ result: 0, body: [body] }));
  const rpc = client(t, { connections_max: 4 });
  const bodies = Array.from({ length: 200 }, (_, index) => String(index));
  const replies = await Promise.all(
    bodies.map((body) => rpc.call({ ip: '127.0.0.1', port: server.port }, 'store', 'Get', Buffer.from(body))),
  );
  t.deepEqual(
    replies.map(({ body }) => Buffer.from(body).toString()),
    bodies,
  );
  t.true(server.stats().connections <= 4);
});

test('accepts HTTP/1.0 replies without Connection and Date headers', async (t) => {
  const { address, seen } = await rawServer(t, (socket) => {
    socket.write('HTTP/1.0 200 OK\r\nX-PHXRPC-Result: -10319\r\nContent-Length: 3\r\n\r\nabc');
  });
  const rpc = client(t);
  for (let calls = 0; calls < 2; calls += 1) {
    const reply = await rpc.call(address, 'store', 'Add', BODY);
    t.is(reply.result, -10319);
    t.is(Buffer.from(reply.body).toString(), 'abc');
  }
  t.regex(seen.requests[0] ?? '', /^POST \/phxqueue_phxrpc\/store\/Add HTTP\/1\.1\r\n/);
  t.regex(seen.requests[0] ?? '', /content-length: 4\r\n/i);
  t.regex(seen.requests[0] ?? '', /connection: keep-alive\r\n/i);
});

test('treats a reply without a length on an open connection as empty', async (t) => {
  const { address } = await rawServer(t, (socket) => {
    socket.write('HTTP/1.0 200 OK\r\nX-PHXRPC-Result: 0\r\n\r\n');
  });
  const reply = await client(t).call(address, 'store', 'Add', BODY);
  t.is(reply.result, 0);
  t.is(reply.body.length, 0);
});

test('a reply without a valid result header has the result -1', async (t) => {
  const { address } = await rawServer(t, (socket) => {
    socket.write('HTTP/1.0 200 OK\r\n\r\n');
  });
  t.is((await client(t).call(address, 'store', 'Add', BODY)).result, -1);
  const nonsense = await rawServer(t, (socket) => {
    socket.write('HTTP/1.0 200 OK\r\nX-PHXRPC-Result: zero\r\nContent-Length: 0\r\n\r\n');
  });
  t.is((await client(t).call(nonsense.address, 'store', 'Add', BODY)).result, -1);
});

test('accepts chunked replies, and replies that end when the connection closes', async (t) => {
  const chunked = await rawServer(t, (socket) => {
    socket.write(
      'HTTP/1.1 200 OK\r\nX-PHXRPC-Result: 0\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\n\r\n',
    );
  });
  t.is(Buffer.from((await client(t).call(chunked.address, 'store', 'Get', BODY)).body).toString(), 'abc');
  const closing = await rawServer(t, (socket) => {
    socket.end('HTTP/1.0 200 OK\r\nX-PHXRPC-Result: 0\r\nConnection: close\r\n\r\nabc');
  });
  t.is(Buffer.from((await client(t).call(closing.address, 'store', 'Get', BODY)).body).toString(), 'abc');
});

test('fails with RPC_CONNECT if the connection is refused', async (t) => {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const address = addressOf(server);
  server.close();
  await once(server, 'close');
  const error = await failure(t, client(t).call(address, 'store', 'Add', BODY));
  t.is(error.code, 'RPC_CONNECT');
  t.true(error.retryable);
  t.regex(error.message, /^store\.Add call to 127\.0\.0\.1:\d+ could not be sent: .*ECONNREFUSED/);
});

test('fails with RPC_IO if the reply is missing, truncated or invalid', async (t) => {
  for (const bytes of [
    '',
    'HTTP/1.0 200 OK\r\nX-PHXRPC-Re',
    'HTTP/1.0 200 OK\r\nContent-Length: 5\r\n\r\nabc',
    'nonsense\r\n\r\n',
  ]) {
    const { address } = await rawServer(t, (socket) => socket.end(bytes));
    const error = await failure(t, client(t).call(address, 'store', 'Add', BODY));
    t.is(error.code, 'RPC_IO', JSON.stringify(bytes));
  }
});

test('fails with RPC_TIMEOUT and frees the connection slot if no reply arrives in time', async (t) => {
  const { address, seen } = await rawServer(t, () => undefined);
  const rpc = client(t, { connections_max: 1, connect_timeout_ms: 10_000 });
  for (let calls = 1; calls <= 2; calls += 1) {
    const error = await failure(t, rpc.call(address, 'store', 'Add', BODY, { timeout_ms: 3_000 }));
    t.is(error.code, 'RPC_TIMEOUT');
    t.is(seen.connections, calls);
  }
});

test('never sends a call that timed out while it waited for a connection', async (t) => {
  let answer: () => void = () => undefined;
  const { address, seen } = await rawServer(t, (socket) => {
    answer = () => socket.write('HTTP/1.1 200 OK\r\nX-PHXRPC-Result: 0\r\nContent-Length: 0\r\n\r\n');
  });
  const rpc = client(t, { connections_max: 1 });
  const first = rpc.call(address, 'store', 'Add', Buffer.from('first'));
  await until('the request has arrived', () => seen.requests.length > 0);
  const second = await failure(t, rpc.call(address, 'store', 'Add', Buffer.from('second'), { timeout_ms: 300 }));
  t.is(second.code, 'RPC_CONNECT');
  t.is(seen.requests.length, 1);
  answer();
  t.is((await first).result, 0);
  // The second call must stay unsent now that the connection is free.
  const third = rpc.call(address, 'store', 'Add', Buffer.from('third'));
  await until('another request has arrived', () => seen.requests.length >= 2);
  answer();
  await third;
  t.true(seen.requests.at(-1)?.endsWith('third'));
  t.false(seen.requests.some((text) => text.endsWith('second')));
});

test('a connect that completed in time succeeds even if the event loop was blocked past the timeout', async (t) => {
  const server = await serve(t, async () => ({ result: 0, body: [] }));
  const rpc = client(t, { connect_timeout_ms: 50 });
  const call = rpc.call({ ip: '127.0.0.1', port: server.port }, 'store', 'Get', BODY);
  await new Promise((resolve) => setImmediate(resolve));
  for (const until_ms = performance.now() + 100; performance.now() < until_ms; );
  t.is((await call).result, 0);
});

test('a call can be aborted before it is sent and while it is in flight', async (t) => {
  const { address, seen } = await rawServer(t, () => undefined);
  const rpc = client(t);
  t.is((await failure(t, rpc.call(address, 'store', 'Add', BODY, { signal: AbortSignal.abort() }))).code, 'ABORTED');
  t.is(seen.connections, 0);
  const controller = new AbortController();
  const call = rpc.call(address, 'store', 'Add', BODY, { signal: controller.signal });
  await until('the request has arrived', () => seen.requests.length > 0);
  controller.abort();
  const error = await failure(t, call);
  t.is(error.code, 'ABORTED');
  t.false(error.retryable);
});

test('calls beyond calls_max fail at once and are not sent', async (t) => {
  const { address, seen } = await rawServer(t, () => undefined);
  const rpc = client(t, { calls_max: 1 });
  const held = rpc.call(address, 'store', 'Add', BODY, { timeout_ms: 3_000 });
  t.is((await failure(t, rpc.call(address, 'store', 'Add', BODY))).code, 'RPC_CONNECT');
  t.is((await failure(t, held)).code, 'RPC_TIMEOUT');
  t.is(seen.requests.length, 1);
});

test('rejects an oversized reply, with or without Content-Length', async (t) => {
  for (const head of ['Content-Length: 11\r\n', 'Connection: close\r\n']) {
    const { address } = await rawServer(t, (socket) => {
      socket.write(`HTTP/1.0 200 OK\r\nX-PHXRPC-Result: 0\r\n${head}\r\n0123456789x`);
    });
    const error = await failure(t, client(t, { reply_bytes_max: 10 }).call(address, 'store', 'Get', BODY));
    t.is(error.code, 'RPC_IO');
    t.regex(error.message, /more than 10 bytes/);
  }
});

test('close fails the calls in flight and rejects new ones', async (t) => {
  const { address, seen } = await rawServer(t, () => undefined);
  const rpc = client(t);
  const call = failure(t, rpc.call(address, 'store', 'Add', BODY));
  await until('the request has arrived', () => seen.requests.length > 0);
  await rpc.close();
  t.is((await call).code, 'CLOSED');
  t.is((await failure(t, rpc.call(address, 'store', 'Add', BODY))).code, 'CLOSED');
});

test('a call after the server closed an idle connection fails with RPC_CONNECT', async (t) => {
  const first = await serve(t, async () => ({ result: 0, body: [] }));
  const address = { ip: '127.0.0.1', port: first.port };
  const rpc = client(t);
  t.is((await rpc.call(address, 'store', 'Get', BODY)).result, 0);
  await first.close(0);
  t.is((await failure(t, rpc.call(address, 'store', 'Get', BODY))).code, 'RPC_CONNECT');
});
