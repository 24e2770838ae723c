import { IncomingMessage, ServerResponse } from 'node:http';
import { Socket } from 'node:net';
import test from 'ava';
import type { FastifyReply } from 'fastify';
import { Traffic } from '../../../src/ts/gateway/api/traffic.js';
import { HttpExchange } from '../../../src/ts/gateway/http/http_exchange.js';

test('a revocation also interrupts a request whose handler has not asked for its signal yet', (t) => {
  const request = new IncomingMessage(new Socket());
  const reply = { request: { raw: request }, raw: new ServerResponse(request) } as FastifyReply;
  const exchange = new HttpExchange(new Traffic(1_000_000), reply);
  exchange.interrupt();
  t.true(exchange.signal.aborted);
});
