// Each dead letter must be found exactly once while Paxos groups change leaders between replies.
import test, { type ExecutionContext } from 'ava';
import { DeadLetters } from '../../src/ts/producer/dead_letter_client.js';
import { decode, encode } from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { deploy } from '../support/deployment.js';
import { like } from '../support/like.js';
import { originalServer } from '../support/original_server.js';
import { TEST_TIMEOUT_MS } from '../support/waiting.js';

const GROUPS = 2;

/**
 * Starts a store with `count` dead letters. Reply n claims to lead the Paxos groups `led[n]`; later replies lead none.
 */
async function setUp(t: ExecutionContext, count: number, led: number[][], failover_wait_ms = TEST_TIMEOUT_MS) {
  const { store, global_config_path } = await deploy(t);
  const ids = Array.from({ length: count }, (_, n) => BigInt(GROUPS + n));
  store.operatorAnswer = (_, body) => {
    const { letter_id, after_letter_id, limit } = decode('DeadLettersRequest', body);
    const led_group_ids = led.shift() ?? [];
    const letters = ids
      .filter((id) => led_group_ids.includes(Number(id) % GROUPS))
      .filter((id) => (letter_id === 0n ? id > after_letter_id : id === letter_id))
      .slice(0, limit || count)
      .map((id) => ({ letter_id: id }));
    const page = { letters, groups: GROUPS, groups_led: led_group_ids.length, led_group_ids };
    return { result: RetCode.OK, body: [encode('DeadLettersResponse', page)] };
  };
  const letters = new DeadLetters({ global_config_path, failover_wait_ms });
  t.teardown(() => letters.close());
  const listIds = async (): Promise<bigint[]> =>
    (await letters.list(1)).map(({ letter_id }) => letter_id).sort((one, other) => Number(one - other));
  return { store, letters, ids, listIds };
}

test('shows a dead letter once its Paxos group has a leader again', async (t) => {
  const { letters } = await setUp(t, 4, [[0], [], [], [0], [1]]);
  like(t, await letters.show(1, 3n), { letter_id: 3n });
});

test('counts a Paxos group once if two replicas claim to lead it', async (t) => {
  const { ids, listIds } = await setUp(t, 4, [[0], [0], [], [1]]);
  t.deepEqual(await listIds(), ids);
});

test('lists a Paxos group completely if its leader changes between pages', async (t) => {
  for (const led of [
    [[0, 1], [0], [1], [1]],
    [[0], [0, 1], [1], [1]],
  ]) {
    const { ids, listIds } = await setUp(t, 2_200, led);
    t.deepEqual(await listIds(), ids);
  }
});

test('listing fails if a Paxos group stays without a leader', async (t) => {
  const { listIds } = await setUp(t, 4, [[0], [0]], 50);
  await t.throwsAsync(listIds, { code: 'RPC_RESULT', message: '1 of 2 Paxos groups have no leader that answers' });
});

test('retries once even if failover_wait_ms is 0, because the wait starts at the first failure', async (t) => {
  const { ids, listIds } = await setUp(t, 4, [[], [], [], [0, 1]], 0);
  t.deepEqual(await listIds(), ids);
});

test('closing the client fails a call that waits for a leader', async (t) => {
  const { letters, listIds } = await setUp(t, 4, [], 3_000);
  await Promise.all([t.throwsAsync(listIds, { code: 'CLOSED' }), letters.close()]);
});

test('drops a dead letter once its Paxos group has a leader again', async (t) => {
  const { store, letters } = await setUp(t, 0, []);
  let refusals = 2 * store.addrs.length;
  store.operatorAnswer = () => {
    refusals -= 1;
    if (refusals >= 0)
      return { result: refusals < store.addrs.length ? RetCode.SVR_BLOCK : RetCode.NO_MASTER, body: [] };
    return { result: RetCode.OK, body: [encode('DropDeadLetterResponse', { dropped: true })] };
  };
  t.true(await letters.drop(1, 2n));
});

test('a redriven item keeps fields that this release does not know', async (t) => {
  const { store, global_config_path, configure } = await deploy(t);
  // Field 1999, length-delimited.
  const extension = Buffer.from([0xfa, 0x7c, 3, 1, 2, 3]);
  const item = Buffer.concat([encode('QItem', { buffer: Buffer.from('x'), pub_id: 1, count: 2 }), extension]);
  const letters = [{ letter_id: 1n, pub_id: 1, consumer_group_id: 1, item }];
  const page = encode('DeadLettersResponse', { letters, groups: 1, led_group_ids: [0] });
  let added: Uint8Array = new Uint8Array();
  // `originalServer` imitates a server of the C++ original (WeChat's PhxQueue). Here it serves as a stub that gives
  // this test the raw bytes of the Add.
  const addr = await originalServer(t, (method, body) => {
    if (method === 'Add') added = body;
    return { result: RetCode.OK, body: method === 'DeadLetters' ? page : new Uint8Array() };
  });
  store.addrs.splice(0, store.addrs.length, addr);
  configure({});
  const client = new DeadLetters({ global_config_path, failover_wait_ms: TEST_TIMEOUT_MS });
  t.teardown(() => client.close());
  await client.redrive(1, 1n);
  t.is(decode('AddRequest', added).items[0]?.count, 0);
  t.true(Buffer.from(added).includes(extension));
});
