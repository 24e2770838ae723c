/** Tests which replica a backup reads from, and which positions it cuts at, against scripted replicas. */
import test from 'ava';
import { Source } from '../../src/ts/backup/source.js';
import { PhxError } from '../../src/ts/errors.js';
import type { BackupRequest } from '../../src/ts/protocol/backup.js';
import { decodeJson, encodeJson } from '../../src/ts/protocol/member_list.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import type { RpcClient } from '../../src/ts/rpc/client/client.js';
import { like } from '../support/like.js';

/** Replica 1 is the master at instance 10, replica 2 follows it, and replica 3 is down. */
function sourceWith(followerAt: (call: number) => number): Source {
  const applied = new Map([[1, 10]]);
  let calls = 0;
  const call: RpcClient['call'] = async ({ port }, _service, _method, body) => {
    if (port === 3) throw new PhxError('RPC_CONNECT', 'connection refused');
    const { step } = decodeJson<BackupRequest>(body);
    if (step === 'positions' && port === 2) applied.set(2, followerAt(calls++));
    const cut = { instance: applied.get(port), chain: 0 };
    const positions = { is_ready: true, groups: [{ is_master: port === 1, ...cut }] };
    const session = { session: 's', cluster: `replica ${port}`, groups: [{ first_cut: cut }] };
    return { result: RetCode.OK, body: encodeJson(step === 'open' ? session : positions) };
  };
  const addrs = [1, 2, 3].map((port) => ({ ip: '127.0.0.1', port }));
  return new Source({ service: 'store', topic_id: 1, id: 1, addrs }, { call }, undefined);
}

test('reads from a follower, once it has applied all that was acknowledged before the backup', async (t) => {
  const source = sourceWith((call) => 8 + call);
  await source.open();
  like(t, source, { cluster: 'replica 2', groups: [{ first_cut: { instance: 10 } }] });
});

test('reads from the master if the follower stays behind', async (t) => {
  const source = sourceWith(() => 9);
  await source.open();
  t.is(source.cluster, 'replica 1');
});

test("cuts at the master's position", async (t) => {
  t.deepEqual(await sourceWith(() => 9).cut([0]), new Map([[0, { instance: 10, chain: 0 }]]));
});
