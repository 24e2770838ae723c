import { Socket } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { SpareBuffers } from '../../../src/ts/common/gc/spare_buffers.js';
import { FairBudget } from '../../../src/ts/common/throttling/fair_budget.js';
import { LARGE_REPLY_LIMITS, RPC_LIMITS_DEFAULT } from '../../../src/ts/rpc/limits.js';
import { ByteBudget } from '../../../src/ts/rpc/server/byte_budget.js';
import { Connection } from '../../../src/ts/rpc/server/connection.js';
import { OVERLOAD, TOO_SLOW } from '../../../src/ts/rpc/server/refusals.js';
import { type ArrivedRequest, RequestReader } from '../../../src/ts/rpc/server/request_reader.js';
import { like } from '../../support/like.js';

const LIMIT_MS = 60_000;

test('the first byte must arrive within the request timeout, and restarts that timeout', async (t) => {
  const arrived: ArrivedRequest[] = [];
  const budget = new ByteBudget(1_000_000);
  const connected = (): RequestReader => {
    const connection = new Connection(new Socket(), false, budget, new FairBudget(LARGE_REPLY_LIMITS));
    const limits = { ...RPC_LIMITS_DEFAULT, request_timeout_ms: LIMIT_MS };
    const onRequest = (request: ArrivedRequest): void => void arrived.push(request);
    const spares = new SpareBuffers();
    return new RequestReader({
      bodyBytesMax: () => RPC_LIMITS_DEFAULT.body_bytes_max,
      connection,
      limits,
      budget,
      spares,
      oversize: OVERLOAD,
      validateHead: () => null,
      onRequest,
    });
  };
  const [silent, sending] = [connected(), connected()];
  // Both connections must send their first byte by this time.
  const deadline_ms = performance.now() + LIMIT_MS;
  await delay(10);
  sending.read(Buffer.from('POST / HTTP/1.1\r\n'));
  silent.checkDeadline(deadline_ms);
  sending.checkDeadline(deadline_ms);
  t.is(arrived.length, 1);
  like(t, arrived[0]?.refusal, { status: TOO_SLOW.status });
  sending.checkDeadline(deadline_ms + LIMIT_MS);
  t.is(arrived.length, 2);
});
