import test from 'ava';
import { PhxError } from '../../../../src/ts/errors.js';
import { encode } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import type { RpcAnswer } from '../../../../src/ts/rpc/server/server.js';
import { addMany } from '../../../../src/ts/store/numbered/add/add_many.js';

/** Runs an AddMany of two Adds. The first succeeds, and `second` supplies the outcome of the other. */
function withSecond(second: () => Promise<RpcAnswer>): Promise<RpcAnswer> {
  const body = encode('AddManyRequest', { adds: [Uint8Array.of(1), Uint8Array.of(2)] });
  return addMany(body, async ([number]) => (number === 1 ? { result: RetCode.OK, body: [] } : second()));
}

test('the request buffer may be reused once all of its Adds have succeeded', async (t) => {
  t.true((await withSecond(async () => ({ result: RetCode.OK, body: [] }))).can_reuse_request);
});

test('the request buffer is not reused if one of its Adds may still be proposed', async (t) => {
  t.false((await withSecond(async () => ({ result: RetCode.PROPOSE, body: [] }))).can_reuse_request);
  t.false((await withSecond(() => Promise.reject(new PhxError('CLOSED', 'closed')))).can_reuse_request);
});
