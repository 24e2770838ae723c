import test from 'ava';
import { Registry } from 'prom-client';
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { StoreMetrics } from '../../src/ts/store/metrics.js';
import { StoreService } from '../../src/ts/store/service.js';
import { TestCaller } from './numbered/get/get_fixture.js';
import { testView } from './requests.js';

const EMPTY_REQUEST = new Uint8Array();

/** The methods of a service whose log is not recovered yet. */
function unstartedMethods(): StoreService['methods'] {
  const metrics = new StoreMetrics(new Registry());
  return new StoreService({ view: testView(), metrics, logger: SILENT_LOGGER }).methods;
}

test('before the log is recovered, protobuf methods reply NO_MASTER with an empty redirect', async (t) => {
  const { Add, Get, Peek, TakeTokens, TakeOver } = unstartedMethods();
  for (const method of [Add, Get, Peek, TakeTokens, TakeOver]) {
    const { result, body } = await method(EMPTY_REQUEST, new TestCaller());
    t.deepEqual([result, Buffer.concat(body).toString('hex')], [RetCode.NO_MASTER, 'aa0600']);
  }
});

test('before the log is recovered, JSON methods reply NO_MASTER without a body', async (t) => {
  const { Replay, ResetFences, Reconcile } = unstartedMethods();
  for (const method of [Replay, ResetFences, Reconcile]) {
    t.deepEqual(await method(EMPTY_REQUEST), { result: RetCode.NO_MASTER, body: [] });
  }
});

test('before the log is recovered, a malformed request is still a parse error', async (t) => {
  await t.throwsAsync(unstartedMethods().Peek(Uint8Array.of(0x0a)), { code: 'PROTOBUF_PARSE' });
});
