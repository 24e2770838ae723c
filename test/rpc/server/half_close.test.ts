import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { type RpcMethod, RpcServer } from '../../../src/ts/rpc/server/server.js';
import { like } from '../../support/like.js';
import { RawConnection, request } from '../../support/raw_connection.js';
import { until } from '../../support/waiting.js';

/** Replies only after the server has seen the end of the client's stream. */
const echoAfterEnd: RpcMethod = async (body, caller) => {
  await new Promise<void>((resolve) => caller.onGone(resolve));
  return { result: 0, body: [body] };
};

async function setUp(t: ExecutionContext) {
  const server = await RpcServer.listen({
    host: '127.0.0.1',
    port: 0,
    service: 'store',
    methods: { Add: echoAfterEnd },
    logger: SILENT_LOGGER,
  });
  t.teardown(() => server.close(0));
  return { server, connection: await RawConnection.open(server.port) };
}

test('a client that half-closes gets all its replies, and then the connection ends', async (t) => {
  const { connection } = await setUp(t);
  connection.socket.end(Buffer.concat([request('store/Add', 'one'), request('store/Add', 'two')]));
  t.is((await connection.reply()).body.toString(), 'one');
  t.is((await connection.reply()).body.toString(), 'two');
  t.is(await connection.end(), '');
});

test('a half-close within a request drops that request only', async (t) => {
  const { server, connection } = await setUp(t);
  connection.socket.end(Buffer.concat([request('store/Add', 'one'), request('store/Add', 'two').subarray(0, -1)]));
  t.is((await connection.reply()).body.toString(), 'one');
  t.is(await connection.end(), '');
  await until('the server has dropped the connection', () => server.stats().connections === 0);
  like(t, server.stats(), { buffered_bytes: 0, malformed: 1 });
});

test('an idle connection ends when the client half-closes', async (t) => {
  const { connection } = await setUp(t);
  connection.socket.end();
  t.is(await connection.end(), '');
});
