/** Calls over a link, between a real server and a real client. */
import { once } from 'node:events';
import { connect } from 'node:net';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import { QUEUE_METHODS } from '../../src/ts/protocol/queues/methods.js';
import { RetCode, TransportResult } from '../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { Links } from '../../src/ts/rpc/client/links.js';
import { FrameReader, frameHeader, LINK_REQUEST_BYTES_MAX } from '../../src/ts/rpc/link_frames.js';
import { type RpcMethod, RpcServer, type RpcServerOptions } from '../../src/ts/rpc/server/server.js';
import { like } from '../support/like.js';
import { fc } from '../support/seeded.js';
import { TEST_TIMEOUT_MS, until } from '../support/waiting.js';

const ip = '127.0.0.1';
const echo: RpcMethod = async (body) => ({ result: RetCode.OK, body: [body] });

/** Starts a server whose Watch waits until its caller is gone. `over_http` lists the calls that no link carried. */
async function start(t: ExecutionContext, options: Partial<RpcServerOptions> = {}) {
  const watches = { waiting: 0, gone: 0 };
  const Watch: RpcMethod = async (body, caller) => {
    watches.waiting += 1;
    await new Promise<void>((resolve) => caller.onGone(resolve));
    watches.gone += 1;
    return echo(body, caller);
  };
  const methods = { Send: echo, Watch, GetQueue: echo };
  const server = await RpcServer.listen({
    host: ip,
    port: 0,
    service: 'store',
    methods,
    logger: SILENT_LOGGER,
    ...options,
  });
  const [http, links] = [new RpcClient({ connect_timeout_ms: TEST_TIMEOUT_MS }), new Links(undefined, () => false)];
  const over_http: string[] = [];
  const client = links.over({ call: (...call) => http.call(...call).finally(() => over_http.push(call[2])) });
  t.teardown(() => {
    links.close();
    return Promise.all([http.close(), server.close(0)]);
  });
  const { port } = server;
  const call = (method: string, body = Buffer.alloc(0), signal?: AbortSignal) =>
    client.call({ ip, port }, 'store', method, body, { timeout_ms: TEST_TIMEOUT_MS, signal });
  return { server, links, watches, over_http, call };
}

async function openRawLink(t: ExecutionContext, port: number) {
  const socket = connect(port, ip).on('error', () => undefined);
  t.teardown(() => socket.destroy());
  socket.write('POST /phxqueue_phxrpc/store/Link HTTP/1.1\r\nContent-Length: 0\r\n\r\n');
  await once(socket, 'data');
  return socket;
}

test('concurrent calls share one connection, and a long poll delays none of them', async (t) => {
  const { server, watches, over_http, call } = await start(t);
  const abort = new AbortController();
  const watching = t.throwsAsync(call('Watch', undefined, abort.signal), { code: 'ABORTED' });
  const bodies = Array.from({ length: 200 }, (_, at) => Buffer.alloc(at * at, at));
  const replies = await Promise.all(bodies.map((body) => call('Send', body)));
  t.true(replies.every(({ body }, at) => bodies[at]?.equals(body)));
  like(t, server.stats(), { connections: 1, requests_in_work: 1 });
  t.deepEqual(over_http, []);
  abort.abort();
  await watching;
  await until('the method learns that its caller has gone', () => watches.gone === 1);
  await until('the server holds no bytes', () => server.stats().buffered_bytes === 0);
});

test('a large request and a rare method use HTTP', async (t) => {
  const { over_http, call } = await start(t);
  await call('Send', Buffer.alloc(LINK_REQUEST_BYTES_MAX));
  await call('Send', Buffer.alloc(LINK_REQUEST_BYTES_MAX + 1));
  await call('GetQueue');
  t.deepEqual(over_http, ['Send', 'GetQueue']);
});

test('calls to a server without links use HTTP, except that a subscription is refused', async (t) => {
  const { over_http, call } = await start(t, { methods: { Settle: echo, Subscribe: echo } });
  like(t, await Promise.all([call('Settle'), call('Subscribe')]), [
    { result: RetCode.OK },
    { result: TransportResult.BROKEN },
  ]);
  t.deepEqual(over_http, ['Settle']);
});

test("a link's calls obey the server's limits", async (t) => {
  const { watches, call } = await start(t, {
    limits: { requests_max: 1, body_bytes_max: 100, buffered_bytes_max: 50 },
  });
  t.is((await call('Send', Buffer.alloc(101))).result, RetCode.SIZE_TOO_LARGE);
  t.is((await call('Send', Buffer.alloc(51))).result, RetCode.PROPOSE_FAST_REJECT);
  t.is((await call('Lease')).result, TransportResult.BROKEN);
  call('Watch').catch(() => undefined);
  await until('the watch waits', () => watches.waiting === 1);
  t.is((await call('Send')).result, RetCode.PROPOSE_FAST_REJECT);
});

test('a broken link fails its calls with an unknown outcome, and a refused connection with a known one', async (t) => {
  const { server, watches, call } = await start(t);
  const watching = t.throwsAsync(call('Watch'), { code: 'RPC_IO' });
  await until('the watch waits', () => watches.waiting === 1);
  await server.close(0);
  await watching;
  await t.throwsAsync(call('Send'), { code: 'RPC_CONNECT' });
});

test('a server that closes finishes the calls of a link, and sends new ones elsewhere', async (t) => {
  const { server, watches, call } = await start(t);
  const abort = new AbortController();
  call('Watch', undefined, abort.signal).catch(() => undefined);
  await until('the watch waits', () => watches.waiting === 1);
  const closing = server.close(TEST_TIMEOUT_MS);
  t.is((await call('Send')).result, RetCode.SVR_BLOCK);
  abort.abort();
  await closing;
});

test('the calls of a client without heartbeats count as gone, and those of one with heartbeats do not', async (t) => {
  const { server, watches, call } = await start(t);
  call('Watch').catch(() => undefined);
  await until('the first watch waits', () => watches.waiting === 1);
  const silent = await openRawLink(t, server.port);
  silent.write(frameHeader(0, 1, QUEUE_METHODS.Watch.link_code));
  await once(silent, 'data');
  t.deepEqual(watches, { waiting: 2, gone: 1 });
});

test('a server closes a link whose frame is too large or repeats the id of a call in progress', async (t) => {
  const { server } = await start(t);
  const watch = frameHeader(0, 1, QUEUE_METHODS.Watch.link_code);
  for (const bytes of [frameHeader(LINK_REQUEST_BYTES_MAX + 1, 1, 1), Buffer.concat([watch, watch])]) {
    const socket = await openRawLink(t, server.port);
    socket.write(bytes);
    await t.notThrowsAsync(new Promise((resolve) => socket.once('close', resolve)));
  }
});

test('frames decode alike wherever the input is split, and random bytes never throw', (t) => {
  const frame = fc.tuple(fc.nat(), fc.integer(), fc.uint8Array({ maxLength: 40 }));
  const property = fc.property(
    fc.array(frame),
    fc.integer({ min: 1, max: 30 }),
    fc.uint8Array(),
    (frames, step, noise) => {
      const bytes = Buffer.concat(frames.flatMap(([id, code, body]) => [frameHeader(body.length, id, code), body]));
      const seen: unknown[] = [];
      const reader = new FrameReader(40, (...each) => seen.push(each));
      for (let at = 0; at < bytes.length; at += step) reader.read(bytes.subarray(at, at + step));
      t.deepEqual(seen, frames);
      reader.read(Buffer.from(noise));
    },
  );
  fc.assert(property);
});
