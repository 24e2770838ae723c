import { Socket } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { RPC_LIMITS_DEFAULT } from '../../../src/ts/rpc/limits.js';
import { ByteBudget } from '../../../src/ts/rpc/server/byte_budget.js';
import { Connection } from '../../../src/ts/rpc/server/connection.js';
import { OVERLOAD, TOO_SLOW } from '../../../src/ts/rpc/server/refusals.js';
import { type ArrivedRequest, RequestReader } from '../../../src/ts/rpc/server/request_reader.js';
import { SpareBuffers } from '../../../src/ts/rpc/spare_buffers.js';

const LIMIT_MS = 60_000;

test('the time of the first request counts from its first byte, and that has to come in time', async (t) => {
  const arrived: ArrivedRequest[] = [];
  const budget = new ByteBudget(1_000_000);
  const connected = (): RequestReader => {
    const connection = new Connection(new Socket(), false, budget);
    const limits = { ...RPC_LIMITS_DEFAULT, request_timeout_ms: LIMIT_MS };
    const onRequest = (request: ArrivedRequest): void => void arrived.push(request);
    const spares = new SpareBuffers();
    return new RequestReader({ connection, limits, budget, spares, oversize: OVERLOAD, judge: () => null, onRequest });
  };
  const [silent, talks] = [connected(), connected()];
  // Both have to say something until then.
  const over_ms = performance.now() + LIMIT_MS;
  await delay(10);
  talks.read(Buffer.from('POST / HTTP/1.1\r\n'));
  silent.checkTime(over_ms);
  talks.checkTime(over_ms);
  t.is(arrived.length, 1);
  t.like(arrived[0]?.refusal, { status: TOO_SLOW.status });
  talks.checkTime(over_ms + LIMIT_MS);
  t.is(arrived.length, 2);
});
