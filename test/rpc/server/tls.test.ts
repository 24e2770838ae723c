/** Tests who may call which RPC method, and how connections follow changed certificate files. */
import { once } from 'node:events';
import { appendFileSync, copyFileSync, readdirSync, readFileSync } from 'node:fs';
import { type AddressInfo, connect } from 'node:net';
import { createServer } from 'node:tls';
import test, { type ExecutionContext } from 'ava';
import { freePorts } from '../../../harness/free_ports.js';
import { lineLogger, SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { Credentials } from '../../../src/ts/common/net/credentials.js';
import { Listener } from '../../../src/ts/common/net/listener.js';
import type { TlsSettings } from '../../../src/ts/common/net/tls_settings.js';
import { QUEUE_METHODS } from '../../../src/ts/protocol/queues/methods.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { warnOfPlainText } from '../../../src/ts/rpc/server/access.js';
import { type RpcMethod, RpcServer, type RpcServerOptions } from '../../../src/ts/rpc/server/server.js';
import { makeCertificates } from '../../support/certificates.js';
import { scratchFolder } from '../../support/folders.js';
import { like } from '../../support/like.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';

const HOST = '127.0.0.1';
const BODY = Buffer.from('body');
const OPERATOR =
  'Members MemberList Status HandOver Peek Replay ResetFences Reconcile DeadLetters DropDeadLetter Upgrade Backup';
const PRIVILEGED = [...Object.keys(QUEUE_METHODS), ...OPERATOR.split(' '), 'AddedLater'];
/** The methods of clients that the C++ original does not have. */
const EXTENSIONS = ['AddMany', 'GetMany', 'TakeTokens', 'TakeOver', 'Bury'];

/** Starts a server whose methods return their request, except that Get answers NOT_MASTER. */
async function serve(t: ExecutionContext, options: Partial<RpcServerOptions>) {
  const called: string[] = [];
  const lines: string[] = [];
  const methods = ['Add', 'Get', ...EXTENSIONS, ...PRIVILEGED].map((name): [string, RpcMethod] => [
    name,
    async (body) => {
      called.push(name);
      return { result: name === 'Get' ? RetCode.NOT_MASTER : RetCode.OK, body: [body] };
    },
  ]);
  const logger = lineLogger((_level, line) => lines.push(line));
  const common = { host: HOST, port: 0, shares_port: true, service: 'store', logger } as const;
  const server = await RpcServer.listen({ ...common, methods: Object.fromEntries(methods), ...options });
  t.teardown(() => server.close(0));
  return { server, port: server.port, called, lines };
}

function caller(t: ExecutionContext, port: number, tls?: TlsSettings, connections_max?: number) {
  const client = new RpcClient({
    connect_timeout_ms: TEST_TIMEOUT_MS,
    socket_timeout_ms: TEST_TIMEOUT_MS,
    tls,
    connections_max,
  });
  t.teardown(() => client.close());
  return (method: string, body: Uint8Array = BODY) => client.call({ ip: HOST, port }, 'store', method, body);
}

test("only a node's or gateway's certificate may call the catalog, lease, key and operator methods", async (t) => {
  const { node, gateway, client } = await makeCertificates(scratchFolder(t));
  const { port, called } = await serve(t, { tls: node });
  const asClient = caller(t, port, client);
  for (const method of PRIVILEGED) {
    await t.throwsAsync(asClient(method), { code: 'RPC_CONNECT', message: /needs a node's or gateway's certificate/ });
  }
  t.deepEqual(called, []);
  const large = Buffer.alloc(500_000, 'abc');
  t.true(large.equals((await asClient('Add', large)).body));
  for (const call of [caller(t, port, node), caller(t, port, gateway)]) {
    for (const method of PRIVILEGED) t.is((await call(method)).result, RetCode.OK);
  }
});

test('a refused call does not cost the server another handshake', async (t) => {
  const { node, client: tls } = await makeCertificates(scratchFolder(t));
  const connections = new Set<unknown>();
  const Add: RpcMethod = async (_body, connection) => {
    connections.add(connection);
    return { result: RetCode.OK, body: [] };
  };
  const { port } = await serve(t, { tls: node, methods: { Add, Backup: Add } });
  const call = caller(t, port, tls, 1);
  await call('Add');
  await t.throwsAsync(call('Backup'), { message: /was refused/ });
  await call('Add');
  t.is(connections.size, 1);
});

test('a caller in plain text or with a foreign certificate learns why it is refused', async (t) => {
  const own = await makeCertificates(scratchFolder(t));
  const foreign = await makeCertificates(scratchFolder(t));
  const { port, called, lines } = await serve(t, { tls: own.node });
  await t.throwsAsync(caller(t, port)('Add'), { code: 'RPC_CONNECT', message: /requires TLS/ });
  const stranger = caller(t, port, { ...foreign.gateway, ca_file: own.ca_file });
  await t.throwsAsync(stranger('Add'), { code: 'RPC_CONNECT', message: /certificate is not trusted/ });
  t.deepEqual(called, []);
  t.regex(lines.join(), /refused a connection address=127.0.0.1/);
  const plain = await serve(t, {});
  await t.throwsAsync(caller(t, plain.port, own.client)('Add'), { message: /the server does not use TLS/ });
});

test("a client sends nothing to a server that has only a gateway's certificate", async (t) => {
  const { gateway, client } = await makeCertificates(scratchFolder(t));
  const server = createServer({ cert: readFileSync(gateway.cert_file), key: readFileSync(gateway.key_file) });
  t.teardown(() => void server.close());
  await once(server.listen(0, HOST), 'listening');
  const call = caller(t, (server.address() as AddressInfo).port, client);
  await t.throwsAsync(call('Add'), { code: 'RPC_CONNECT', message: /not a node's/ });
  await t.throwsAsync(serve(t, { tls: gateway }), { code: 'CONFIG', message: /not a node's certificate/ });
});

test('allow and prefer accept plain text and TLS on one port, and prefer logs plain text', async (t) => {
  const { node, client } = await makeCertificates(scratchFolder(t));
  for (const mode of ['allow', 'prefer'] as const) {
    const { port, called, lines } = await serve(t, { tls: { mode, ...node } });
    await caller(t, port)('Status');
    await caller(t, port, client)('Add');
    await t.throwsAsync(caller(t, port, client)('Status'), { message: /was refused/ });
    t.deepEqual(called, ['Status', 'Add']);
    t.is(/accepted a connection without TLS/.test(lines.join()), mode === 'prefer');
  }
});

test('the plain port serves only the methods of C++ clients, and sends no redirect', async (t) => {
  const { node, client } = await makeCertificates(scratchFolder(t));
  const [plain_port = 0] = await freePorts(1);
  const { server, port, called } = await serve(t, { tls: node, plain: { host: HOST, port: plain_port } });
  const call = caller(t, plain_port);
  for (const method of PRIVILEGED) await t.throwsAsync(call(method), { message: /was refused/ });
  for (const method of EXTENSIONS) {
    const url = `http://${HOST}:${plain_port}/phxqueue_phxrpc/store/${method}`;
    t.is((await fetch(url, { method: 'POST', body: BODY })).status, 404);
  }
  t.deepEqual(called, []);
  for (const method of EXTENSIONS) t.is((await caller(t, port, client)(method)).result, RetCode.OK);
  t.is((await call('Add')).result, RetCode.OK);
  like(t, await call('Get'), { result: RetCode.NOT_MASTER, body: { length: 0 } });
  like(t, await caller(t, port, client)('Get'), { result: RetCode.NOT_MASTER, body: { length: BODY.length } });
  await server.close(0);
  await t.throwsAsync(caller(t, plain_port)('Add'), { message: /ECONNREFUSED/ });
});

test('no RPC client in the sources is created without options, which would make it ignore TLS', (t) => {
  const sources = readdirSync('src/ts', { recursive: true, encoding: 'utf8' }).filter((path) => path.endsWith('.ts'));
  t.true(sources.length > 100);
  t.deepEqual(
    sources.filter((path) => readFileSync(`src/ts/${path}`, 'utf8').includes('new RpcClient()')),
    [],
  );
});

test('a request from a web page is refused', async (t) => {
  const { port, called } = await serve(t, {});
  const request = { method: 'POST', body: BODY, headers: { origin: 'https://page.invalid' } };
  t.is((await fetch(`http://${HOST}:${port}/phxqueue_phxrpc/store/Add`, request)).status, 403);
  t.deepEqual(called, []);
});

test('a server logs one warning if it accepts plain text beyond loopback', async (t) => {
  const { node } = await makeCertificates(scratchFolder(t));
  const warnings = (options: Partial<RpcServerOptions>): number => {
    let count = 0;
    const logger = lineLogger(() => (count += 1));
    warnOfPlainText({ host: '0.0.0.0', port: 1, service: 'store', methods: {}, logger, ...options });
    return count;
  };
  const plain = { host: '0.0.0.0', port: 2 };
  t.deepEqual(
    [{}, { tls: { mode: 'prefer' as const, ...node }, plain }, { tls: node, plain }].map(warnings),
    [1, 1, 1],
  );
  t.deepEqual([{ host: HOST }, { host: '/run/store' }, { tls: node }].map(warnings), [0, 0, 0]);
});

test('two authorities are trusted at once, and removing one ends its open connections', async (t) => {
  const own = await makeCertificates(scratchFolder(t));
  const other = await makeCertificates(scratchFolder(t));
  const saved = `${own.ca_file}.saved`;
  copyFileSync(own.ca_file, saved);
  const { server, port } = await serve(t, { tls: own.node });
  const [asOwn, asOther] = [own, other].map(({ client }) => caller(t, port, { ...client, ca_file: saved }));
  if (asOwn === undefined || asOther === undefined) throw new Error('both callers must exist');
  await t.throwsAsync(asOther('Add'), { message: /not trusted/ });
  appendFileSync(own.ca_file, readFileSync(other.ca_file));
  Credentials.of(own.node).reload();
  await Promise.all([asOwn('Add'), asOther('Add')]);
  t.is(server.stats().connections, 2);

  copyFileSync(saved, own.ca_file);
  await until('the server has closed the connections', () => server.stats().connections === 0, 5);
  await t.throwsAsync(asOther('Add'));
  await t.throwsAsync(asOther('Add'), { message: /not trusted/ });
  t.is((await asOwn('Add')).result, RetCode.OK);
});

test('a handshake that stalls is closed, and so is one that is in progress when the listener closes', async (t) => {
  const { node: tls } = await makeCertificates(scratchFolder(t));
  for (const first_bytes_timeout_ms of [50, 10 * TEST_TIMEOUT_MS]) {
    const options = { host: HOST, port: 0, tls, first_bytes_timeout_ms, logger: SILENT_LOGGER };
    const listener = new Listener({ protocol: 'rpc', ...options });
    listener.handle('rpc', ({ socket }) => socket.end('accepted'));
    await listener.listen();
    const stalled = connect(listener.port, HOST).on('error', () => undefined);
    const closed = new Promise((resolve) => stalled.resume().on('close', resolve));
    await new Promise((resolve) => stalled.write(Buffer.from([0x16, 0x03, 0x01]), resolve));
    // The listener accepts connections in order, so it has the first once it has refused the second.
    await new Promise((resolve) =>
      connect(listener.port, HOST).end('GET').resume().on('error', resolve).on('close', resolve),
    );
    if (first_bytes_timeout_ms > 50) listener.close();
    await closed;
    listener.close();
    t.is(stalled.bytesRead, 0);
  }
});
