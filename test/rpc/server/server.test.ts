/** Tests the RPC server with raw bytes on sockets: requests of the C++ clients, and invalid or excessive input. */

import { once } from 'node:events';
import { createServer } from 'node:net';
import { setImmediate as turn } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { lineLogger, SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { AssertionError, assert, PhxError } from '../../../src/ts/errors.js';
import { encode } from '../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { type RpcAnswer, RpcServer, type RpcServerOptions } from '../../../src/ts/rpc/server/server.js';
import { capturedExchanges } from '../../fixtures/wire.js';
import { RawConnection, request } from '../../support/raw_connection.js';
import { until } from '../../support/waiting.js';

const HELLO = encode('StringValue', { value: 'hello' });

/** A method whose calls stay pending until the test supplies their replies. */
class HeldMethod {
  readonly bodies: Uint8Array[] = [];
  readonly #answers: ((answer: RpcAnswer) => void)[] = [];
  #wake: () => void = () => undefined;

  readonly run = (body: Uint8Array): Promise<RpcAnswer> => {
    this.bodies.push(body);
    const answer = new Promise<RpcAnswer>((resolve) => this.#answers.push(resolve));
    this.#wake();
    return answer;
  };

  async called(times: number): Promise<void> {
    while (this.bodies.length < times) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
  }

  answer(call: number, text: string): void {
    this.#answers[call]?.({ result: 0, body: [Buffer.from(text)] });
  }
}

async function serve(t: ExecutionContext, options: Partial<RpcServerOptions> = {}): Promise<RpcServer> {
  const server = await RpcServer.listen({
    host: '127.0.0.1',
    port: 0,
    service: 'store',
    methods: {},
    logger: SILENT_LOGGER,
    ...options,
  });
  t.teardown(() => server.close(0));
  return server;
}

async function open(t: ExecutionContext, server: RpcServer): Promise<RawConnection> {
  const connection = await RawConnection.open(server.port);
  t.teardown(() => connection.socket.destroy());
  return connection;
}

async function assertEchoes(t: ExecutionContext, connection: RawConnection): Promise<void> {
  connection.send(request('store/PHXEcho', HELLO));
  const reply = await connection.reply();
  t.is(reply.headers.get('x-phxrpc-result'), '0');
  t.deepEqual(reply.body, Buffer.from(HELLO));
}

async function assertRefused(
  t: ExecutionContext,
  connection: RawConnection,
  result: number,
  status = '200 OK',
): Promise<void> {
  const reply = await connection.reply();
  t.is(reply.status_line, `HTTP/1.1 ${status}`);
  t.is(reply.headers.get('x-phxrpc-result'), String(result));
  t.is(reply.headers.get('content-length'), '0');
}

for (const service of ['store', 'lock', 'scheduler'] as const) {
  test(`passes captured ${service} requests and their replies through unchanged`, async (t) => {
    const captured = capturedExchanges().filter(({ uri }) => uri.startsWith(`/phxqueue_phxrpc/${service}/`));
    t.true(captured.length > 0);
    for (const { uri, request: bytes, request_body, response_body, result } of captured) {
      const name = uri.slice(uri.lastIndexOf('/') + 1);
      const seen: Buffer[] = [];
      const method = async (body: Uint8Array): Promise<RpcAnswer> => {
        seen.push(Buffer.from(body));
        return { result, body: [response_body] };
      };
      const server = await serve(t, { service, methods: { [name]: method } });
      const connection = await open(t, server);
      const is_keep_alive = bytes.includes('Connection: Keep-Alive');
      for (let calls = 0; calls < (is_keep_alive ? 2 : 1); calls += 1) {
        connection.send(bytes);
        const reply = await connection.reply();
        t.is(reply.headers.get('x-phxrpc-result'), String(result), uri);
        t.is(reply.headers.get('content-length'), String(response_body.length), uri);
        t.deepEqual(reply.body, response_body, uri);
        t.deepEqual(seen.at(-1), request_body, uri);
      }
      if (!is_keep_alive) t.is(await connection.end(), '', uri);
    }
  });
}

test('replies to PHXEcho with the same body as the C++ original', async (t) => {
  const captured = capturedExchanges().filter(({ uri }) => uri.endsWith('/PHXEcho'));
  t.true(captured.length > 0);
  for (const { uri, request: bytes, response_body } of captured) {
    const service = uri.includes('/store/') ? 'store' : uri.includes('/lock/') ? 'lock' : 'scheduler';
    const connection = await open(t, await serve(t, { service }));
    connection.send(bytes);
    t.deepEqual((await connection.reply()).body, response_body);
  }
});

test('keeps an HTTP/1.0 connection open for a keep-alive header in any letter case', async (t) => {
  const server = await serve(t);
  const connection = await open(t, server);
  for (const header of ['Connection: Keep-Alive', 'connection: keep-alive', 'CONNECTION: KEEP-ALIVE']) {
    connection.send(request('store/PHXEcho', HELLO, [header]));
    const reply = await connection.reply();
    t.is(reply.status_line, 'HTTP/1.1 200 OK');
    t.is(reply.headers.get('connection'), 'keep-alive');
    t.false(reply.headers.has('transfer-encoding'));
  }
  t.is(server.stats().connections, 1);
  t.is(server.stats().requests, 3);
});

test('closes the connection after one reply without keep-alive', async (t) => {
  const server = await serve(t);
  for (const headers of [[], ['Connection: '], ['Connection: close']]) {
    const connection = await open(t, server);
    connection.send(request('store/PHXEcho', HELLO, headers));
    t.deepEqual((await connection.reply()).body, Buffer.from(HELLO));
    t.is(await connection.end(), '');
  }
});

test('an empty reply has a Content-Length', async (t) => {
  const server = await serve(t);
  const connection = await open(t, server);
  connection.send(request('store/PHXEcho', ''));
  await assertRefused(t, connection, 0);
});

test('accepts requests sent byte by byte, pipelined or chunked', async (t) => {
  const server = await serve(t);
  const connection = await open(t, server);
  for (const byte of request('store/PHXEcho', HELLO)) {
    connection.send(Buffer.of(byte));
    await turn();
  }
  t.deepEqual((await connection.reply()).body, Buffer.from(HELLO));

  const one = request('store/PHXEcho', HELLO);
  connection.send(Buffer.concat([one, one, one.subarray(0, 20)]));
  connection.send(one.subarray(20));
  for (let replies = 0; replies < 3; replies += 1) t.deepEqual((await connection.reply()).body, Buffer.from(HELLO));

  connection.send('POST /phxqueue_phxrpc/store/PHXEcho HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n');
  connection.send(Buffer.concat([Buffer.from('3\r\n'), HELLO.subarray(0, 3), Buffer.from('\r\n')]));
  connection.send(Buffer.concat([Buffer.from('4\r\n'), HELLO.subarray(3), Buffer.from('\r\n0\r\n\r\n')]));
  t.deepEqual((await connection.reply()).body, Buffer.from(HELLO));
});

test('sends replies in request order, even if they finish out of order', async (t) => {
  const held = new HeldMethod();
  const server = await serve(t, { methods: { Get: held.run } });
  const connection = await open(t, server);
  connection.send(Buffer.concat([request('store/Get', 'first'), request('store/Get', 'second')]));
  await held.called(2);
  held.answer(1, 'late');
  held.answer(0, 'early');
  t.is((await connection.reply()).body.toString(), 'early');
  t.is((await connection.reply()).body.toString(), 'late');
  t.deepEqual(
    held.bodies.map(String),
    [Buffer.from('first'), Buffer.from('second')].map((body) => String(new Uint8Array(body))),
  );
});

test('concatenates the parts of a reply body', async (t) => {
  const parts = [Buffer.from('a'), Buffer.alloc(0), Buffer.from('bc')];
  const server = await serve(t, { methods: { Get: async () => ({ result: -10102, body: parts }) } });
  const connection = await open(t, server);
  connection.send(request('store/Get', ''));
  const reply = await connection.reply();
  t.is(reply.body.toString(), 'abc');
  t.is(reply.headers.get('content-length'), '3');
  t.is(reply.headers.get('x-phxrpc-result'), '-10102');
});

test('refuses unknown paths, HTTP methods and Expect values with a result header', async (t) => {
  const server = await serve(t);
  const connection = await open(t, server);
  for (const path of ['store/Nonsense', 'lock/PHXEcho', 'store/constructor', 'store/PHXEcho?x', 'store/']) {
    connection.send(request(path, HELLO));
    await assertRefused(t, connection, -1, '404 Not Found');
  }
  connection.send('GET /phxqueue_phxrpc/store/PHXEcho HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n');
  const reply = await connection.reply();
  t.is(reply.status_line, 'HTTP/1.1 405 Method Not Allowed');
  t.is(reply.headers.get('allow'), 'POST');
  t.is(reply.headers.get('x-phxrpc-result'), '-1');
  connection.send(request('store/PHXEcho', HELLO, ['Connection: Keep-Alive', 'Expect: miracles']));
  await assertRefused(t, connection, -22, '417 Expectation Failed');
  await assertEchoes(t, connection);
});

test('replies -22 to an undecodable body and -1 to other failures, and keeps the connection', async (t) => {
  const server = await serve(t, {
    methods: {
      Add: async () => {
        throw new PhxError('LOG_IO', 'the disk is gone');
      },
    },
  });
  const connection = await open(t, server);
  connection.send(request('store/PHXEcho', 'no protobuf'));
  await assertRefused(t, connection, -22);
  connection.send(request('store/Add', ''));
  await assertRefused(t, connection, RetCode.SYS);
  await assertEchoes(t, connection);
});

test('passes an assertion failure in a method to onBug', async (t) => {
  const reported = new Promise<unknown>((resolve) => {
    const broken = async (): Promise<RpcAnswer> => {
      assert(false, 'a deliberate failure');
    };
    const sent = serve(t, { methods: { Get: broken }, onBug: resolve }).then((server) => open(t, server));
    sent.then((connection) => connection.send(request('store/Get', '')));
  });
  t.true((await reported) instanceof AssertionError);
});

test('refuses an oversized body and keeps the connection', async (t) => {
  const server = await serve(t, { limits: { body_bytes_max: 1000 } });
  const connection = await open(t, server);
  connection.send(request('store/PHXEcho', Buffer.alloc(2_000_000)));
  await assertRefused(t, connection, RetCode.SIZE_TOO_LARGE);
  // A chunked body has no announced length. This one exceeds the limit by one byte.
  connection.send('POST /phxqueue_phxrpc/store/PHXEcho HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n');
  connection.send(`3e8\r\n${'x'.repeat(1000)}\r\n`);
  connection.send('1\r\nx\r\n0\r\n\r\n');
  await assertRefused(t, connection, RetCode.SIZE_TOO_LARGE);
  await assertEchoes(t, connection);
  t.is(server.stats().oversized, 2);
  t.is(server.stats().buffered_bytes, 0);
});

test('refuses an oversized body that never completes, and closes its connection', async (t) => {
  const server = await serve(t, { limits: { body_bytes_max: 1000, discard_ms: 50 }, oversize_result: -7 });
  const connection = await open(t, server);
  connection.send(
    'POST /phxqueue_phxrpc/store/PHXEcho HTTP/1.0\r\nConnection: Keep-Alive\r\nContent-Length: 5000\r\n\r\nabc',
  );
  const reply = await connection.reply();
  t.is(reply.headers.get('x-phxrpc-result'), '-7');
  t.is(reply.headers.get('connection'), 'close');
  t.is(await connection.end(), '');
});

test('replies to Expect: 100-continue with 100 Continue or an immediate refusal', async (t) => {
  const server = await serve(t, { limits: { body_bytes_max: 1000 } });
  const asking = await open(t, server);
  const head = (length: number): string =>
    `POST /phxqueue_phxrpc/store/PHXEcho HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: ${length}\r\n\r\n`;
  asking.send(head(HELLO.length));
  t.is((await asking.reply()).status_line, 'HTTP/1.1 100 Continue');
  asking.send(HELLO);
  t.deepEqual((await asking.reply()).body, Buffer.from(HELLO));
  asking.send(head(1001));
  await assertRefused(t, asking, RetCode.SIZE_TOO_LARGE);
  t.is(await asking.end(), '');
});

test('refuses requests beyond requests_max as overload', async (t) => {
  const held = new HeldMethod();
  const server = await serve(t, { methods: { Get: held.run }, limits: { requests_max: 1 } });
  const first = await open(t, server);
  const second = await open(t, server);
  first.send(request('store/Get', ''));
  await held.called(1);
  // `requests_in_work` counts the requests in flight.
  t.is(server.stats().requests_in_work, 1);
  second.send(request('store/Get', ''));
  await assertRefused(t, second, RetCode.PROPOSE_FAST_REJECT);
  held.answer(0, 'done');
  t.is((await first.reply()).body.toString(), 'done');
  await assertEchoes(t, second);
  t.is(server.stats().overloads, 1);
});

test('refuses pipelined requests beyond requests_per_connection_max', async (t) => {
  const held = new HeldMethod();
  const server = await serve(t, { methods: { Get: held.run }, limits: { requests_per_connection_max: 2 } });
  const pipelining = await open(t, server);
  pipelining.send(Buffer.concat([1, 2, 3].map(() => request('store/Get', ''))));
  await held.called(2);
  const other = await open(t, server);
  await assertEchoes(t, other);
  held.answer(0, 'one');
  held.answer(1, 'two');
  t.is((await pipelining.reply()).body.toString(), 'one');
  t.is((await pipelining.reply()).body.toString(), 'two');
  await assertRefused(t, pipelining, RetCode.PROPOSE_FAST_REJECT);
});

test('incomplete bodies count against buffered_bytes_max', async (t) => {
  const server = await serve(t, { limits: { buffered_bytes_max: 1500 } });
  const slow = await open(t, server);
  slow.send('POST /phxqueue_phxrpc/store/PHXEcho HTTP/1.0\r\nContent-Length: 2000\r\n\r\n');
  slow.send(Buffer.alloc(1200));
  await until('the bytes are buffered', () => server.stats().buffered_bytes === 1200);
  const other = await open(t, server);
  other.send(request('store/PHXEcho', encode('StringValue', { value: 'x'.repeat(500) })));
  await assertRefused(t, other, RetCode.PROPOSE_FAST_REJECT);
  await assertEchoes(t, other);
  slow.socket.destroy();
  await until('nothing is buffered', () => server.stats().buffered_bytes === 0);
  t.is(server.stats().malformed, 1);
});

test('unread replies count against buffered_bytes_max', async (t) => {
  const reply = Buffer.alloc(32 * 1024 * 1024);
  const server = await serve(t, {
    methods: { Get: async () => ({ result: 0, body: [reply] }) },
    limits: { buffered_bytes_max: reply.length },
  });
  const stalled = await open(t, server);
  stalled.socket.pause();
  stalled.send(request('store/Get', ''));
  await until('the reply is buffered', () => server.stats().buffered_bytes === reply.length);
  const other = await open(t, server);
  other.send(request('store/PHXEcho', HELLO));
  await assertRefused(t, other, RetCode.PROPOSE_FAST_REJECT);
  stalled.socket.destroy();
  await until('nothing is buffered', () => server.stats().buffered_bytes === 0);
  await assertEchoes(t, other);
});

test('stops reading from a client until it reads its replies', async (t) => {
  const sent = 24_000;
  const server = await serve(t, { limits: { requests_per_connection_max: sent } });
  const stalled = await open(t, server);
  stalled.socket.pause();
  const one = request('store/PHXEcho', encode('StringValue', { value: 'x'.repeat(1_000) }));
  stalled.send(...Array.from({ length: sent / 1_000 }, () => Buffer.concat(Array.from({ length: 1_000 }, () => one))));
  t.true(await server.quiet(200, 60_000));
  t.true(server.stats().requests < sent, `${server.stats().requests} requests`);
  const all_received = new Promise<void>((resolve) => {
    let bytes = 0;
    stalled.socket.removeAllListeners('data').on('data', (piece) => {
      bytes += piece.length;
      if (bytes > sent * 1_000 && server.stats().requests === sent) resolve();
    });
  });
  stalled.socket.resume();
  await all_received;
  t.is(server.stats().overloads, 0);
});

test('a connection beyond connections_max gets one refusal and is closed', async (t) => {
  const server = await serve(t, { limits: { connections_max: 1 } });
  const first = await open(t, server);
  await assertEchoes(t, first);
  const excess = await open(t, server);
  excess.send(request('store/PHXEcho', HELLO));
  await assertRefused(t, excess, RetCode.PROPOSE_FAST_REJECT);
  t.is(await excess.end(), '');
  await assertEchoes(t, first);
});

test('refuses a request whose headers or body do not arrive in time', async (t) => {
  const server = await serve(t, { limits: { request_timeout_ms: 100 } });
  const pieces = ['POST /phxqueue_phxrpc/store/PHXEcho HTTP/1.0\r\nContent-Le', 'ngth: 7\r\n\r\nabc', ''];
  for (const [index] of pieces.entries()) {
    const slow = await open(t, server);
    slow.send(pieces.slice(0, index).join(''));
    await assertRefused(t, slow, -202, '408 Request Timeout');
    t.is(await slow.end(), '');
  }
});

// Serial, because concurrent tests could delay the first request beyond the idle timeout.
test.serial('closes an idle connection', async (t) => {
  const server = await serve(t, { limits: { idle_timeout_ms: 1_000 } });
  const connection = await open(t, server);
  await assertEchoes(t, connection);
  t.is(await connection.end(), '');
});

test('refuses invalid HTTP and closes the connection', async (t) => {
  const server = await serve(t);
  const long = 'x'.repeat(9_000);
  const nonsense: readonly (readonly [string, string])[] = [
    ['\x16\x03\x01\x02\x00\x01\x00', '400 Bad Request'],
    ['hello\r\n\r\n', '400 Bad Request'],
    ['POST /phxqueue_phxrpc/store/PHXEcho HTTP/1.0\r\nContent-Length: x\r\n\r\n', '400 Bad Request'],
    ['POST / HTTP/1.1\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n', '400 Bad Request'],
    ['POST /phxqueue_phxrpc/store/PHXEcho HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n', '400 Bad Request'],
    [`POST /${long} HTTP/1.0\r\n\r\n`, '431 Request Header Fields Too Large'],
    [`POST / HTTP/1.0\r\nX: ${long}\r\n\r\n`, '431 Request Header Fields Too Large'],
  ];
  for (const [bytes, status] of nonsense) {
    const connection = await open(t, server);
    connection.send(bytes);
    await assertRefused(t, connection, -22, status);
    t.is(await connection.end(), '');
  }
});

test('replies to a valid request that is followed by invalid bytes', async (t) => {
  const held = new HeldMethod();
  const server = await serve(t, { methods: { Get: held.run } });
  const connection = await open(t, server);
  connection.send(request('store/Get', ''));
  connection.send('nonsense\r\n\r\n');
  await held.called(1);
  await until('the invalid bytes are counted as malformed', () => server.stats().malformed === 1);
  held.answer(0, 'done');
  t.is((await connection.reply()).body.toString(), 'done');
  await assertRefused(t, connection, -22, '400 Bad Request');
  t.is(await connection.end(), '');
});

for (const how of ['destroy', 'resetAndDestroy'] as const) {
  test(`releases all resources of a client that disconnects by ${how}`, async (t) => {
    const held = new HeldMethod();
    const server = await serve(t, { methods: { Get: held.run } });
    const connection = await open(t, server);
    connection.send(request('store/Get', 'abc'));
    await held.called(1);
    t.is(server.stats().buffered_bytes, 3);
    connection.socket[how]();
    // An orderly close looks like a half-close, so that connection stays until its reply is sent.
    if (how === 'resetAndDestroy') await until('the reset has arrived', () => server.stats().connections === 0);
    held.answer(0, 'never read');
    await until('the connection is gone', () => server.stats().connections === 0);
    await until('the request has ended', () => server.stats().requests_in_work === 0);
    await until('nothing is buffered', () => server.stats().buffered_bytes === 0);
    t.is(server.stats().requests, 1);
  });
}

test('a draining server still replies, and closes each connection after its next reply', async (t) => {
  const server = await serve(t);
  const connection = await open(t, server);
  await assertEchoes(t, connection);
  server.drain();
  for (const client of [connection, await open(t, server)]) {
    client.send(request('store/PHXEcho', HELLO, ['Connection: keep-alive']));
    const reply = await client.reply();
    t.deepEqual(reply.body, Buffer.from(HELLO));
    t.is(reply.headers.get('connection'), 'close');
    t.is(await client.end(), '');
  }
});

test('a graceful close finishes requests in flight, closes idle connections and refuses new ones', async (t) => {
  const held = new HeldMethod();
  const server = await serve(t, { methods: { Get: held.run } });
  const { port } = server;
  const idle = await open(t, server);
  await assertEchoes(t, idle);
  const working = await open(t, server);
  working.send(request('store/Get', ''));
  await held.called(1);
  const closed = server.close(60_000);
  t.is(await idle.end(), '');
  await t.throwsAsync(RawConnection.open(port), { code: 'ECONNREFUSED' });
  held.answer(0, 'done');
  const reply = await working.reply();
  t.is(reply.body.toString(), 'done');
  t.is(reply.headers.get('connection'), 'close');
  t.is(await working.end(), '');
  await closed;
  await server.close(0);
  t.is(server.stats().connections, 0);
});

test('a graceful close replies to requests that it has not read yet, then closes their connections', async (t) => {
  const server = await serve(t);
  const idle = await open(t, server);
  await assertEchoes(t, idle);
  // The kernel completes this connect at once, but the server accepts it only in a later turn.
  const unaccepted = RawConnection.open(server.port);
  const closed = server.close(60_000);
  idle.send(request('store/PHXEcho', HELLO));
  const accepted = await unaccepted;
  accepted.send(request('store/PHXEcho', HELLO));
  for (const connection of [idle, accepted]) {
    const reply = await connection.reply();
    t.deepEqual(reply.body, Buffer.from(HELLO));
    t.is(reply.headers.get('connection'), 'close');
    t.is(await connection.end(), '');
  }
  await closed;
});

test('close destroys the remaining connections after the grace period', async (t) => {
  const held = new HeldMethod();
  const server = await serve(t, { methods: { Get: held.run } });
  const working = await open(t, server);
  working.send(request('store/Get', ''));
  await held.called(1);
  await server.close(20);
  t.is(await working.end(), '');
});

test('listen throws CONFIG if the address is in use', async (t) => {
  const other = createServer().listen(0, '127.0.0.1');
  await once(other, 'listening');
  t.teardown(() => other.close());
  const address = other.address();
  const port = typeof address === 'object' && address !== null ? address.port : 0;
  const error = await t.throwsAsync(serve(t, { port }), { instanceOf: PhxError });
  t.is(error.code, 'CONFIG');
  t.regex(error.message, new RegExp(`^cannot listen on 127\\.0\\.0\\.1:${port}: .*EADDRINUSE`));
});

test('throttles the warnings about invalid requests', async (t) => {
  const lines: string[] = [];
  const server = await serve(t, { logger: lineLogger((level, line) => level === 'warn' && lines.push(line)) });
  const connection = await open(t, server);
  for (let calls = 0; calls < 50; calls += 1) {
    connection.send(request('store/Nonsense', ''));
    await assertRefused(t, connection, -1, '404 Not Found');
  }
  t.is(server.stats().malformed, 50);
  t.true(lines.length >= 1 && lines.length < 50, `${lines.length} lines`);
  t.is(lines[0], 'refused an invalid request status=404 method=POST path=/phxqueue_phxrpc/store/Nonsense');
});
