/** Tests how many connections a client opens to a server that is slow to complete its TLS handshakes or to reply. */
import { once, setMaxListeners } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { mock } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { HANDSHAKES_MIN } from '../../../src/ts/rpc/client/paced_pool.js';
import type { RpcCaller } from '../../../src/ts/rpc/server/connection.js';
import { type RpcMethod, RpcServer } from '../../../src/ts/rpc/server/server.js';
import { makeCertificates } from '../../support/certificates.js';
import { scratchFolder } from '../../support/folders.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';

const HOST = '127.0.0.1';
const CALLS = 20;

/** Starts a server behind a proxy, which passes a connection on only when the test says so. */
async function slowServer(t: ExecutionContext, calls_max = CALLS) {
  const { node: tls } = await makeCertificates(scratchFolder(t));
  const bodies: string[] = [];
  const Add: RpcMethod = async (body) => {
    bodies.push(Buffer.from(body).toString());
    return { result: RetCode.OK, body: [] };
  };
  /** The calls that the server holds, with the functions that answer them. */
  const held: { readonly caller: RpcCaller; readonly answer: () => void }[] = [];
  const hold: RpcMethod = (_body, caller) =>
    new Promise((resolve) => held.push({ caller, answer: () => resolve({ result: RetCode.OK, body: [] }) }));
  const options = { host: HOST, port: 0, service: 'store', logger: SILENT_LOGGER, tls } as const;
  const server = await RpcServer.listen({ methods: { Add, GetQueue: hold, Lease: hold }, ...options });
  const sockets: Socket[] = [];
  const proxy = createServer((socket) => sockets.push(socket.on('error', () => undefined)));
  await once(proxy.listen(0, HOST), 'listening');
  const client = new RpcClient({ connect_timeout_ms: TEST_TIMEOUT_MS, calls_max, tls });
  t.teardown(async () => {
    mock.timers.reset();
    for (const { answer } of held) answer();
    await client.close();
    for (const socket of sockets) socket.destroy();
    proxy.close();
    await server.close(0);
  });
  const address = { ip: HOST, port: (proxy.address() as AddressInfo).port };
  const call = (body: string, signal?: AbortSignal) =>
    client.call(address, 'store', 'Add', Buffer.from(body), { signal, timeout_ms: TEST_TIMEOUT_MS });
  const admit = (socket: Socket | undefined): void => {
    socket?.pipe(connect(server.port, HOST).on('error', () => undefined)).pipe(socket);
  };
  return { client, address, proxy, sockets, bodies, held, call, admit };
}

/** Resolves to the error code of each call, or to "ok". */
function outcomesOf(calls: readonly Promise<unknown>[]): Promise<string[]> {
  return Promise.all(calls.map((call) => call.then(() => 'ok').catch(({ code }) => code)));
}

test.serial('waiting calls use the first free connection instead of opening one each', async (t) => {
  const { sockets, bodies, call, admit } = await slowServer(t);
  void outcomesOf(Array.from({ length: CALLS }, (_, at) => call(String(at))));
  await until('the client connects', () => sockets.length >= HANDSHAKES_MIN);
  admit(sockets[0]);
  // Each handshake that hangs holds up one call. The quick one may have allowed one more.
  await until('the calls arrive', () => bodies.length >= CALLS - HANDSHAKES_MIN - 1 || sockets.length === CALLS);
  t.true(sockets.length <= HANDSHAKES_MIN + 2, `${sockets.length} connections`);
});

test.serial('a failed handshake also fails the calls that wait for a connection', async (t) => {
  const { proxy, sockets, call } = await slowServer(t);
  proxy.on('connection', (socket) => socket.destroy());
  const outcomes = await outcomesOf(Array.from({ length: CALLS }, () => call('')));
  t.deepEqual(new Set(outcomes), new Set(['RPC_CONNECT']));
  t.is(sockets.length, HANDSHAKES_MIN);
});

test.serial('closing the client fails the calls that wait for a connection', async (t) => {
  const { client, call } = await slowServer(t);
  const outcomes = outcomesOf(Array.from({ length: CALLS }, () => call('')));
  await client.close();
  t.deepEqual(new Set(await outcomes), new Set(['CLOSED']));
});

test.serial('abandoned calls are not sent, and leave their connections to later calls', async (t) => {
  const { sockets, bodies, call, admit } = await slowServer(t, CALLS + 1);
  const stop = new AbortController();
  setMaxListeners(CALLS, stop.signal);
  const abandoned = outcomesOf(Array.from({ length: CALLS }, () => call('abandoned', stop.signal)));
  await until('the client connects', () => sockets.length >= HANDSHAKES_MIN);
  stop.abort();
  await abandoned;
  void outcomesOf([call('later')]);
  admit(sockets[0]);
  await until('the calls arrive', () => bodies.length > 0 || sockets.length > HANDSHAKES_MIN);
  t.deepEqual(bodies, ['later']);
});

/** Waits without a timer, because the test's timers are mocked. */
async function turnsUntil(holds: () => boolean): Promise<void> {
  const deadline_ms = performance.now() + TEST_TIMEOUT_MS;
  while (!holds() && performance.now() < deadline_ms) await turn();
}

/** Lets a call time out while the server holds it. Timers stay mocked. */
async function timeOut(t: ExecutionContext, method: string) {
  const { client, address, proxy, held, call, admit } = await slowServer(t);
  proxy.on('connection', admit);
  mock.timers.enable({ apis: ['setTimeout'] });
  const outcomes = outcomesOf([client.call(address, 'store', method, new Uint8Array(), { timeout_ms: 100 })]);
  await turnsUntil(() => held.length > 0);
  mock.timers.tick(100);
  t.deepEqual(await outcomes, ['RPC_TIMEOUT']);
  const isGone = (): boolean => held[0]?.caller.gone === true;
  return { call, isGone };
}

test.serial('a read that has timed out keeps its connection for a while', async (t) => {
  const { call, isGone } = await timeOut(t, 'GetQueue');
  // The handshake of this call takes longer than the close of a connection would.
  await call('');
  t.false(isGone());
  mock.timers.tick(10_000);
  await turnsUntil(isGone);
  t.true(isGone());
});

test.serial(
  'a write that has timed out closes its connection, so the server knows that its caller is gone',
  async (t) => {
    const { isGone } = await timeOut(t, 'Lease');
    await turnsUntil(isGone);
    t.true(isGone());
  },
);

test.serial('the time limit of a handshake doubles after a timeout, up to 20 s', async (t) => {
  const { proxy, call } = await slowServer(t);
  mock.timers.enable({ apis: ['setTimeout'] });
  for (const limit_ms of [5_000, 10_000, 20_000, 20_000]) {
    const failure = call('').catch(({ message }) => message);
    const [socket] = await once(proxy, 'connection');
    await once(socket, 'data');
    mock.timers.tick(20_000);
    t.regex(await failure, new RegExp(`no TLS handshake within ${limit_ms} ms`));
  }
});
