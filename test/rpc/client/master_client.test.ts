/** Tests which replicas the master client calls, and in which order, for scripted replies. */
import { setImmediate as turn } from 'node:timers/promises';
import test from 'ava';
import { type ErrorCode, PhxError } from '../../../src/ts/errors.js';
import { type Addr, decode, encode } from '../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import type { RpcReply } from '../../../src/ts/rpc/client/call.js';
import { type MasterCall, MasterClient } from '../../../src/ts/rpc/client/master_client.js';

const REPLICAS: readonly Addr[] = [1, 2, 3].map((n) => ({ ip: '127.0.0.1', port: 5000 + n, paxos_port: 6000 + n }));
const HOUR_MS = 3_600_000;

/** A return code, a redirect to a replica number, or an error to throw. */
type Answer = number | { readonly redirect: number } | ErrorCode;

/** Replicas that reply from a script: the n-th call gets the n-th entry. */
class Scripted {
  readonly called: number[] = [];
  now_ms = 0;
  random = 0;
  readonly #answers: readonly Answer[];
  readonly masters: MasterClient;

  constructor(...answers: Answer[]) {
    this.#answers = answers;
    const call = async (addr: { port: number }): Promise<RpcReply> => this.#answer(addr.port);
    this.masters = new MasterClient({ call }, { now_ms: () => this.now_ms, random: () => this.random });
  }

  #answer(port: number): RpcReply {
    const answer = this.#answers[this.called.length];
    this.called.push(port - 5000);
    if (answer === undefined) throw new Error('the script has no more replies');
    if (typeof answer === 'string') throw new PhxError(answer, 'as scripted');
    if (typeof answer === 'number') return { result: answer, body: new Uint8Array(0) };
    const redirect_addr = { ip: '127.0.0.1', port: 5000 + answer.redirect, paxos_port: 0 };
    return { result: RetCode.NOT_MASTER, body: encode('AddResponse', { redirect_addr }) };
  }

  async call(changes: Partial<MasterCall> = {}): Promise<number> {
    const { result } = await this.masters.call({
      route: '1000:1:0',
      candidates: REPLICAS,
      service: 'store',
      method: 'Add',
      idempotent: false,
      encodeFor: () => new Uint8Array(0),
      redirectOf: (body) => decode('AddResponse', body).redirect_addr ?? null,
      ...changes,
    });
    return result;
  }
}

test('starts with the guessed replica until a master is cached', async (t) => {
  const replicas = new Scripted({ redirect: 2 }, 0, 0);
  t.is(await replicas.call({ guess: REPLICAS[2] }), 0);
  t.is(await replicas.call({ guess: REPLICAS[2] }), 0);
  t.deepEqual(replicas.called, [3, 2, 2]);
});

test('does not start with a recently unreachable replica if there are others', async (t) => {
  const replicas = new Scripted('RPC_TIMEOUT', 0, 0, 0);
  const callRoute = (route: string) => replicas.call({ route, guess: REPLICAS[0] });
  await t.throwsAsync(callRoute('a'), { code: 'RPC_TIMEOUT' });
  await callRoute('b');
  t.deepEqual(replicas.called, [1, 2]);
  replicas.now_ms = 60_000;
  await callRoute('c');
  t.deepEqual(replicas.called, [1, 2, 1]);
});

test('caches the replica that replied OK', async (t) => {
  const replicas = new Scripted(RetCode.NO_MASTER, 0, 0);
  t.is(await replicas.call(), 0);
  t.is(await replicas.call(), 0);
  t.deepEqual(replicas.called, [1, 2, 2]);
});

test('follows a redirect', async (t) => {
  const replicas = new Scripted({ redirect: 3 }, 0, { redirect: 1 }, 0, 0);
  t.is(await replicas.call(), 0);
  t.is(await replicas.call(), 0);
  t.is(await replicas.call(), 0);
  t.deepEqual(replicas.called, [1, 3, 3, 1, 1]);
});

test('ignores a redirect to an address outside the configuration', async (t) => {
  const replicas = new Scripted({ redirect: 9 }, 0);
  t.is(await replicas.call(), 0);
  t.deepEqual(replicas.called, [1, 2]);
});

test('stops a redirect loop after as many attempts as there are replicas', async (t) => {
  const replicas = new Scripted({ redirect: 2 }, { redirect: 1 }, { redirect: 2 });
  t.is(await replicas.call(), RetCode.NOT_MASTER);
  t.deepEqual(replicas.called, [1, 2, 1]);
});

test('without a redirect, tries all replicas in turn from a random start', async (t) => {
  for (const [random, order] of [
    [0, [1, 2, 3]],
    [0.4, [2, 3, 1]],
    [0.99, [3, 1, 2]],
  ] as const) {
    const replicas = new Scripted(RetCode.NO_MASTER, RetCode.SVR_BLOCK, RetCode.NOT_MASTER);
    replicas.random = random;
    t.is(await replicas.call(), RetCode.NOT_MASTER);
    t.deepEqual(replicas.called, order);
  }
});

test('a refusal by the cached master does not count against the attempts', async (t) => {
  const replicas = new Scripted(0, RetCode.NO_MASTER, RetCode.NO_MASTER, RetCode.NO_MASTER, RetCode.NO_MASTER);
  await replicas.call();
  t.is(await replicas.call(), RetCode.NO_MASTER);
  t.deepEqual(replicas.called, [1, 1, 2, 3, 1]);
});

test('a late refusal by the old master does not evict the new master from the cache', async (t) => {
  const called: number[] = [];
  const answers: ((reply: RpcReply) => void)[] = [];
  const call = (addr: { port: number }): Promise<RpcReply> => {
    called.push(addr.port - 5000);
    return new Promise((resolve) => answers.push(resolve));
  };
  const answer = async (nth: number, result: number, redirect_port: number): Promise<void> => {
    const redirect_addr = { ip: '127.0.0.1', port: redirect_port, paxos_port: 0 };
    answers[nth]?.({ result, body: encode('AddResponse', { redirect_addr }) });
    await turn();
  };
  const masters = new MasterClient({ call }, { random: () => 0 });
  const add = async (): Promise<number> => {
    const settings = { route: '1000:1:0', candidates: REPLICAS, service: 'store', method: 'Add' } as const;
    const encodeFor = (): Uint8Array => new Uint8Array(0);
    const redirectOf = (body: Uint8Array): Addr | null => decode('AddResponse', body).redirect_addr ?? null;
    return (await masters.call({ ...settings, idempotent: false, encodeFor, redirectOf })).result;
  };
  const calls = [add(), add()];
  await answer(0, RetCode.NOT_MASTER, 5002);
  await answer(2, RetCode.OK, 0);
  t.deepEqual(called, [1, 1, 2], 'the first call found the new master');
  await answer(1, RetCode.NOT_MASTER, 5002);
  calls.push(add());
  t.deepEqual(called, [1, 1, 2, 2, 2]);
  await answer(3, RetCode.OK, 0);
  await answer(4, RetCode.OK, 0);
  t.deepEqual(await Promise.all(calls), [RetCode.OK, RetCode.OK, RetCode.OK]);
});

test('returns any other code to the caller and leaves the cache unchanged', async (t) => {
  const replicas = new Scripted(RetCode.RANGE_TOPIC, 0, RetCode.PROPOSE_FAST_REJECT, 0);
  t.is(await replicas.call(), RetCode.RANGE_TOPIC);
  replicas.random = 0.4;
  t.is(await replicas.call(), 0);
  replicas.random = 0;
  t.is(await replicas.call(), RetCode.PROPOSE_FAST_REJECT);
  t.is(await replicas.call(), 0);
  t.deepEqual(replicas.called, [1, 2, 2, 2]);
});

test('retries an unsent call on another replica', async (t) => {
  const replicas = new Scripted('RPC_CONNECT', 'RPC_CONNECT', 0);
  t.is(await replicas.call(), 0);
  t.deepEqual(replicas.called, [1, 2, 3]);
});

test('does not retry a non-idempotent call that may have been executed', async (t) => {
  for (const code of ['RPC_IO', 'RPC_TIMEOUT'] as const) {
    const replicas = new Scripted(0, code, 0);
    await replicas.call();
    await t.throwsAsync(replicas.call(), { code });
    // The next call avoids the replica that failed.
    replicas.random = 0.4;
    await replicas.call();
    t.deepEqual(replicas.called, [1, 1, 2], code);
  }
  const replicas = new Scripted(RetCode.SYS);
  t.is(await replicas.call(), RetCode.SYS);
});

test('retries an idempotent call on another replica', async (t) => {
  for (const answer of ['RPC_IO', 'RPC_TIMEOUT', RetCode.SYS] as const) {
    const replicas = new Scripted(answer, 0);
    t.is(await replicas.call({ idempotent: true }), 0);
    t.deepEqual(replicas.called, [1, 2]);
  }
});

test('throws the error of the last attempt', async (t) => {
  const replicas = new Scripted(RetCode.NO_MASTER, 'RPC_IO', 'RPC_CONNECT', 0);
  await t.throwsAsync(replicas.call({ idempotent: true }), { code: 'RPC_CONNECT' });
  t.deepEqual(replicas.called, [1, 2, 3]);
});

test('does not retry an aborted call, and keeps the cached master', async (t) => {
  const replicas = new Scripted(0, 'ABORTED', 0);
  await replicas.call();
  await t.throwsAsync(replicas.call({ idempotent: true }), { code: 'ABORTED' });
  replicas.random = 0.4;
  await replicas.call();
  t.deepEqual(replicas.called, [1, 1, 1]);
});

test('caches a master for 60 to 90 minutes', async (t) => {
  const replicas = new Scripted(0, 0, 0);
  await replicas.call();
  replicas.random = 0.4;
  replicas.now_ms = HOUR_MS - 1;
  await replicas.call();
  replicas.now_ms = HOUR_MS;
  await replicas.call();
  t.deepEqual(replicas.called, [1, 1, 2]);

  const longest = new Scripted(0, 0, 0);
  longest.random = 0.999;
  await longest.call();
  longest.random = 0;
  longest.now_ms = 1.49 * HOUR_MS;
  await longest.call();
  longest.now_ms = 1.5 * HOUR_MS;
  await longest.call();
  t.deepEqual(longest.called, [3, 3, 1]);
});

test('caches a master for each route', async (t) => {
  const replicas = new Scripted(0, 0, 0, 0);
  await replicas.call({ route: 'a' });
  replicas.random = 0.99;
  await replicas.call({ route: 'b' });
  await replicas.call({ route: 'a' });
  await replicas.call({ route: 'b' });
  t.deepEqual(replicas.called, [1, 3, 1, 3]);
});

test('encodes the request for the target of each attempt', async (t) => {
  const targets: number[] = [];
  const replicas = new Scripted({ redirect: 3 }, 0);
  const encodeFor = (target: Addr): Uint8Array => {
    targets.push(target.paxos_port);
    return new Uint8Array(0);
  };
  await replicas.call({ encodeFor });
  t.deepEqual(targets, [6001, 6003]);
});

test('throws CONFIG if there are no candidates', async (t) => {
  await t.throwsAsync(new Scripted().call({ candidates: [] }), { code: 'CONFIG' });
});

test('an unreachable address is invalidated as the master of every route', async (t) => {
  const replicas = new Scripted(0, 0, 'RPC_TIMEOUT', 0, 0);
  await replicas.call({ route: 'a' });
  await replicas.call({ route: 'b' });
  replicas.now_ms = 1;
  replicas.random = 0.5;
  await t.throwsAsync(replicas.call({ route: 'a' }), { code: 'RPC_TIMEOUT' });
  t.is(replicas.masters.cachedMaster('b'), null);
  replicas.now_ms = 2;
  await replicas.call({ route: 'b' });
  await replicas.call({ route: 'b' });
  t.deepEqual(replicas.called, [1, 1, 1, 3, 3]);
});
