import test from 'ava';
import { PhxError } from '../../src/ts/errors.js';
import type { RpcReply } from '../../src/ts/rpc/client/call.js';
import { MethodSupport } from '../../src/ts/store_client/method_support.js';

const addr = { ip: '127.0.0.1', port: 5100, paxos_port: 5101 };

/** A server that answers with a code, or does not answer. */
function serversAt(answer: { result: number | null }) {
  const asked: number[] = [];
  const clock = { now_ms: 0 };
  const callAt = async (_addr: unknown, _service: string, _method: string, body: Uint8Array): Promise<RpcReply> => {
    asked.push(body.length);
    if (answer.result === null) throw new PhxError('RPC_IO', 'broke off');
    return { result: answer.result, body: new Uint8Array() };
  };
  return { servers: new MethodSupport({ callAt }, 'AddMany', () => clock.now_ms), asked, clock };
}

async function settled(): Promise<void> {
  await new Promise((resolve) => setImmediate(resolve));
}

test('a server is asked once, without items, and known from then on', async (t) => {
  const { servers, asked } = serversAt({ result: 0 });
  t.false(servers.has(addr));
  t.false(servers.has(addr));
  await settled();
  t.true(servers.has(addr));
  t.deepEqual(asked, [0]);
  servers.forget(addr);
  t.false(servers.has(addr));
  t.is(asked.length, 2);
});

test('one that does not know the method is asked again after a minute', async (t) => {
  const answer = { result: -1 };
  const { servers, asked, clock } = serversAt(answer);
  servers.has(addr);
  await settled();
  clock.now_ms = 59_000;
  t.false(servers.has(addr));
  t.is(asked.length, 1);
  answer.result = 0;
  clock.now_ms = 61_000;
  t.false(servers.has(addr));
  await settled();
  t.true(servers.has(addr));
  t.is(asked.length, 2);
});

test('one that does not answer is asked with the next Add', async (t) => {
  const { servers, asked } = serversAt({ result: null });
  servers.has(addr);
  await settled();
  t.false(servers.has(addr));
  t.is(asked.length, 2);
  await settled();
});
