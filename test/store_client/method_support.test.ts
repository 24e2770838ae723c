/** `MethodSupport` finds out whether a server has the AddMany method, which C++ stores lack. */
import test from 'ava';
import { PhxError } from '../../src/ts/errors.js';
import type { RpcReply } from '../../src/ts/rpc/client/call.js';
import { MethodSupport } from '../../src/ts/store_client/method_support.js';

const addr = { ip: '127.0.0.1', port: 5100, paxos_port: 5101 };

/** Fakes a server that replies with `answer.result`, or fails the call if that is null. */
function setUp(answer: { result: number | null }) {
  const asked: number[] = [];
  const clock = { now_ms: 0 };
  const callAt = async (_addr: unknown, _service: string, _method: string, body: Uint8Array): Promise<RpcReply> => {
    asked.push(body.length);
    if (answer.result === null) throw new PhxError('RPC_IO', 'broke off');
    return { result: answer.result, body: new Uint8Array() };
  };
  return { servers: new MethodSupport({ callAt }, 'AddMany', () => clock.now_ms), asked, clock };
}

async function awaitProbe(): Promise<void> {
  await new Promise((resolve) => setImmediate(resolve));
}

test('probes a server once with an empty request and caches the result', async (t) => {
  const { servers, asked } = setUp({ result: 0 });
  t.false(servers.has(addr));
  t.false(servers.has(addr));
  await awaitProbe();
  t.true(servers.has(addr));
  t.deepEqual(asked, [0]);
  servers.forget(addr);
  t.false(servers.has(addr));
  t.is(asked.length, 2);
});

test('probes a server without the method again after a minute', async (t) => {
  const answer = { result: -1 };
  const { servers, asked, clock } = setUp(answer);
  servers.has(addr);
  await awaitProbe();
  clock.now_ms = 59_000;
  t.false(servers.has(addr));
  t.is(asked.length, 1);
  answer.result = 0;
  clock.now_ms = 61_000;
  t.false(servers.has(addr));
  await awaitProbe();
  t.true(servers.has(addr));
  t.is(asked.length, 2);
});

test('probes again on the next use if the server did not reply', async (t) => {
  const { servers, asked } = setUp({ result: null });
  servers.has(addr);
  await awaitProbe();
  t.false(servers.has(addr));
  t.is(asked.length, 2);
  await awaitProbe();
});
