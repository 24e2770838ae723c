/** Tests the server when its requests need more time than one event loop turn allows. */

import test from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { encode } from '../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { RpcServer } from '../../../src/ts/rpc/server/server.js';
import { RawConnection, request } from '../../support/raw_connection.js';

const REQUESTS = 300;

test('with a turn limit of 0, replies to all requests of all connections in order', async (t) => {
  const server = await RpcServer.listen({
    host: '127.0.0.1',
    port: 0,
    service: 'store',
    methods: { Get: async (body) => ({ result: RetCode.OK, body: [body] }) },
    logger: SILENT_LOGGER,
    limits: { turn_ms_max: 0, requests_per_connection_max: REQUESTS },
  });
  t.teardown(() => server.close(0));
  const connections = await Promise.all([1, 2, 3, 4].map(() => RawConnection.open(server.port)));
  await Promise.all(
    connections.map(async (connection, client) => {
      const values = Array.from({ length: REQUESTS }, (_, i) => `${client}/${i}/${'x'.repeat(i * 3)}`);
      const bodies = values.map((value) => encode('StringValue', { value }));
      connection.send(Buffer.concat(bodies.map((body) => request('store/Get', body))));
      for (const body of bodies) t.deepEqual((await connection.reply()).body, Buffer.from(body));
      connection.close();
    }),
  );
  t.is(server.stats().requests, 4 * REQUESTS);
  t.is(server.stats().overloads, 0);
});

test('reads from flooding connections a few at a time, and not from all of them in one turn', async (t) => {
  const [clients, batch_size] = [20, 10];
  /** The number of requests that the server had read when it started each request. */
  const read_counts: number[] = [];
  const server = await RpcServer.listen({
    host: '127.0.0.1',
    port: 0,
    service: 'store',
    methods: {
      Get: async () => {
        read_counts.push(server.stats().requests);
        return { result: RetCode.OK, body: [] };
      },
    },
    logger: SILENT_LOGGER,
    limits: { turn_ms_max: 0 },
  });
  t.teardown(() => server.close(0));
  const connections = await Promise.all(Array.from({ length: clients }, () => RawConnection.open(server.port)));
  const get = request('store/Get', '');
  await Promise.all(connections.map((connection) => connection.exchange(get)));
  read_counts.length = 0;
  const batch = Buffer.concat(new Array(batch_size).fill(get));
  await Promise.all(
    connections.map(async (connection) => {
      await connection.exchange(batch);
      // The server has paused this connection, so the second batch waits in the socket.
      connection.send(batch);
      for (let replies = 1; replies < 2 * batch_size; replies += 1) await connection.reply();
      connection.close();
    }),
  );
  const read_at_once = Math.max(...read_counts.slice(1).map((count, index) => count - (read_counts[index] ?? 0)));
  t.true(read_at_once < (clients * batch_size) / 2, `the server read ${read_at_once} requests at once`);
});

test('releases a queued request whose client disconnects', async (t) => {
  const server = await RpcServer.listen({
    host: '127.0.0.1',
    port: 0,
    service: 'store',
    methods: {},
    logger: SILENT_LOGGER,
    limits: { turn_ms_max: 0 },
  });
  const flood = await RawConnection.open(server.port);
  const half = 'POST /phxqueue_phxrpc/store/PHXEcho HTTP/1.0\r\nContent-Length: 2000\r\n\r\nhalf';
  flood.send(Buffer.concat([request('store/PHXEcho', ''), request('store/PHXEcho', ''), Buffer.from(half)]));
  await flood.reply();
  flood.close();
  // A graceful close waits for every request that has started.
  await server.close(60_000);
  // `requests_in_work` counts the requests in flight.
  t.is(server.stats().requests_in_work, 0);
  t.is(server.stats().buffered_bytes, 0);
});
