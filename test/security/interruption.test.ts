import { IncomingMessage, ServerResponse } from 'node:http';
import { Socket } from 'node:net';
import test from 'ava';
import { Traffic } from '../../src/ts/gateway/api/traffic.js';

test('a revocation also interrupts a request whose handler has not asked for its signal yet', (t) => {
  const request = new IncomingMessage(new Socket());
  const exchange = new Traffic(1_000_000).begin(request, new ServerResponse(request));
  exchange.interrupt();
  t.true(exchange.signal.aborted);
});
