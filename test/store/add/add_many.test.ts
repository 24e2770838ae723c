import test from 'ava';
import { PhxError } from '../../../src/ts/errors.js';
import { encode } from '../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import type { RpcAnswer } from '../../../src/ts/rpc/server/server.js';
import { addMany } from '../../../src/ts/store/add/add_many.js';

/** Answers a request of two Adds, the first of which is done. */
function withSecond(second: () => Promise<RpcAnswer>): Promise<RpcAnswer> {
  const body = encode('AddManyRequest', { adds: [Uint8Array.of(1), Uint8Array.of(2)] });
  return addMany(body, async ([number]) => (number === 1 ? { result: RetCode.OK, body: [] } : second()));
}

test('the memory of a request is free for others once all its Adds are done', async (t) => {
  t.true((await withSecond(async () => ({ result: RetCode.OK, body: [] }))).can_reuse_request);
});

test('a request keeps its memory where one of its Adds may still be proposed', async (t) => {
  t.false((await withSecond(async () => ({ result: RetCode.PROPOSE, body: [] }))).can_reuse_request);
  t.false((await withSecond(() => Promise.reject(new PhxError('CLOSED', 'closed')))).can_reuse_request);
});
