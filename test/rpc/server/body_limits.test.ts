import test from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { RpcServer } from '../../../src/ts/rpc/server/server.js';
import { like } from '../../support/like.js';
import { RawConnection, request } from '../../support/raw_connection.js';

const chunked = (method: string, bytes: number) =>
  `POST /phxqueue_phxrpc/store/${method} HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n` +
  `${bytes.toString(16)}\r\n${'x'.repeat(bytes)}\r\n0\r\n\r\n`;

test("a method's own body limit replaces the server's, for plain and chunked bodies", async (t) => {
  const accept = async () => ({ result: RetCode.OK, body: [] });
  const server = await RpcServer.listen({
    host: '127.0.0.1',
    port: 0,
    service: 'store',
    methods: { Small: accept, Usual: accept, Large: accept },
    limits: { body_bytes_max: 100 },
    body_bytes_max_by_method: { Small: 10, Large: 1_000 },
    logger: SILENT_LOGGER,
  });
  t.teardown(() => server.close(0));
  const connection = await RawConnection.open(server.port);
  t.teardown(() => connection.socket.destroy());
  for (const [method, limit] of Object.entries({ Large: 1_000, Usual: 100, Small: 10 })) {
    for (const bytes of [limit, limit + 1]) {
      for (const raw of [request(`store/${method}`, Buffer.alloc(bytes)), chunked(method, bytes)]) {
        connection.send(raw);
        const result = Number((await connection.reply()).headers.get('x-phxrpc-result'));
        t.is(result, bytes > limit ? RetCode.SIZE_TOO_LARGE : RetCode.OK, `${bytes} bytes for ${method}`);
      }
    }
  }
  like(t, server.stats(), { oversized: 6, buffered_bytes: 0 });
});
