/** How requests count against the budgets of a gateway. */
import { IncomingMessage, ServerResponse } from 'node:http';
import { Socket } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import type { FastifyReply } from 'fastify';
import type { OperationCall } from '../../../src/ts/gateway/api/operation.js';
import { acknowledge, SMALL_BYTES_MAX } from '../../../src/ts/gateway/api/receiving/settle.js';
import { Traffic } from '../../../src/ts/gateway/api/traffic.js';
import { HttpExchange } from '../../../src/ts/gateway/http/http_exchange.js';

function start(traffic = new Traffic(1_000_000)) {
  const request = new IncomingMessage(new Socket());
  const reply = { request: { raw: request }, raw: new ServerResponse(request) } as FastifyReply;
  return { traffic, request, exchange: new HttpExchange(traffic, reply) };
}

test('a request counts until both its handler and its reply have ended', (t) => {
  const { traffic, exchange } = start();
  exchange.end();
  t.true(traffic.bytes > 0);
  exchange.close(true);
  t.is(traffic.bytes, 0);
});

test('reading the body fails if the client has already hung up', async (t) => {
  const { request, exchange } = start();
  request.headers['content-length'] = '2';
  request.destroy();
  await nextTurn();
  await t.throwsAsync(Promise.race([exchange.readBody(2), nextTurn()]), { message: /incomplete/ });
});

test('only a large ack with messages waits for the sends of its queue', async (t) => {
  const { traffic, exchange: sending } = start();
  await sending.waitToSend(2 ** 30);
  const settled: string[] = [];
  const client = { leases: { ack: async (_queue: string, receipts: string[]) => settled.push(...receipts) } };
  const ack = (receipt: string, bytes: number, send = [{ queue: 'next' }]) => {
    const call = { client, caller: { may: () => true }, exchange: start(traffic).exchange } as unknown as OperationCall;
    return acknowledge(call, '', { acks: [{ receipt, send }], results: [], bytes }, () => ({ bytes }) as never);
  };
  const large = ack('large', SMALL_BYTES_MAX + 1);
  await Promise.all([ack('small', SMALL_BYTES_MAX), ack('plain', SMALL_BYTES_MAX + 1, []), nextTurn()]);
  t.deepEqual(settled.splice(0), ['small', 'plain']);
  sending.end();
  await large;
  t.deepEqual(settled, ['large']);
});
