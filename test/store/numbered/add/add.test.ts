import test from 'ava';
import { PhxError } from '../../../../src/ts/errors.js';
import { encode } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import { type AddDependencies, addItems } from '../../../../src/ts/store/numbered/add/add.js';
import { ProposeGate } from '../../../../src/ts/store/shared/propose_gate.js';
import { like } from '../../../support/like.js';
import { MemoryLog } from '../../../support/memory_log.js';
import { entriesAfter } from '../../index_entries.js';
import { addBody, STORE_ID, TEST_ADD_SETTINGS, TEST_REPLICAS, TOPIC_ID, testItem, testView } from '../../requests.js';

function setUp(view = testView()): { log: MemoryLog; machine: StoreStateMachine; dependencies: AddDependencies } {
  const machine = new StoreStateMachine(2);
  const log = new MemoryLog(machine, 2, TEST_REPLICAS);
  return { log, machine, dependencies: { view, log, ...TEST_ADD_SETTINGS, now_ms: () => 1_700_000_000_000 } };
}

test('the items of one Add get consecutive cursors, and the reply has the first', async (t) => {
  const { machine, dependencies } = setUp();
  const three = addBody(
    0,
    ['a', 'b', 'c'].map((text) => testItem(text)),
  );
  const added = await addItems(three, dependencies);
  like(t, added, { code: RetCode.OK, first_cursor: 1, queue_id: 0, items: 3 });
  like(t, await addItems(addBody(0, [testItem('d')]), dependencies), { first_cursor: 4 });
  t.deepEqual(
    entriesAfter(machine.ensureQueue(0).index).map((entry) => entry.cursor),
    [1, 2, 3, 4],
  );
  t.is(machine.queue(0)?.added_items, 4);
});

test('queues share a cursor counter only within one Paxos group', async (t) => {
  const { dependencies } = setUp();
  const first = async (queue_id: number): Promise<unknown> =>
    addItems(addBody(queue_id, [testItem('x')]), dependencies);
  like(t, await first(0), { first_cursor: 1 });
  like(t, await first(2), { first_cursor: 2 });
  like(t, await first(1), { first_cursor: 1 });
});

test('an Add without items succeeds and proposes nothing, even for an unknown topic', async (t) => {
  const { log, dependencies } = setUp();
  const added = await addItems(addBody(0, [], 4711), dependencies);
  like(t, added, { code: RetCode.OK, first_cursor: null, queue_id: 0, items: 0, item_bytes: 0 });
  t.is(log.proposals, 0);
});

test('while the disk is full an Add is refused and proposes nothing', async (t) => {
  const { log, dependencies } = setUp();
  let full = true;
  const filling = { ...dependencies, hasSpace: () => !full };
  const body = addBody(0, [testItem('x')]);
  t.deepEqual(await addItems(body, filling), { code: RetCode.PROPOSE_FAST_REJECT, redirect: null });
  t.is(log.proposals, 0);
  full = false;
  like(t, await addItems(body, filling), { code: RetCode.OK, first_cursor: 1 });
});

test('refuses an Add for another topic, store or queue, and proposes nothing', async (t) => {
  const { log, dependencies } = setUp();
  const codeOf = async (body: Uint8Array): Promise<number> => (await addItems(body, dependencies)).code;
  t.is(await codeOf(addBody(0, [testItem('x')], TOPIC_ID + 1)), RetCode.RANGE_TOPIC);
  const foreign_item = testItem('x', { meta: { topic_id: TOPIC_ID + 1 } });
  t.is(await codeOf(addBody(0, [testItem('x'), foreign_item])), RetCode.RANGE_TOPIC);
  t.is(await codeOf(addBody(0, [testItem('x', { meta: undefined })])), RetCode.RANGE_TOPIC);
  const other_store = { topic_id: TOPIC_ID, store_id: STORE_ID + 1, queue_id: 0, items: [testItem('x')] };
  t.is(await codeOf(encode('AddRequest', other_store)), RetCode.RANGE_STORE);
  t.is(await codeOf(addBody(10, [testItem('x')])), RetCode.RANGE_PUB);
  t.is(await codeOf(addBody(-1, [testItem('x')])), RetCode.RANGE_PUB);
  t.is(log.proposals, 0);
});

test('a store that is missing from the configuration refuses Adds', async (t) => {
  const { dependencies } = setUp(testView({ store_id: null }));
  t.is((await addItems(addBody(0, [testItem('x')]), dependencies)).code, RetCode.RANGE_ADDR);
});

test('accepts items of exactly the size limit, and refuses one byte more', async (t) => {
  const body = addBody(0, [testItem('1234'), testItem('5678')]);
  const added = await addItems(body, setUp().dependencies);
  t.is(added.code, RetCode.OK);
  const bytes = 'item_bytes' in added ? added.item_bytes : 0;
  const within = setUp(testView({ items_byte_size_limit: bytes }));
  t.is((await addItems(body, within.dependencies)).code, RetCode.OK);
  const above = setUp(testView({ items_byte_size_limit: bytes - 1 }));
  t.is((await addItems(body, above.dependencies)).code, RetCode.SIZE_TOO_LARGE);
  t.is(above.log.proposals, 0);
});

test('an Add has a limit on the number of its items', async (t) => {
  const body = addBody(0, [testItem('a'), testItem('b'), testItem('c')]);
  t.is((await addItems(body, setUp(testView({ items_max: 3 })).dependencies)).code, RetCode.OK);
  const above = setUp(testView({ items_max: 2 }));
  t.is((await addItems(body, above.dependencies)).code, RetCode.SIZE_TOO_LARGE);
  t.is(above.log.proposals, 0);
});

test('a malformed request or item is rejected before anything is proposed', async (t) => {
  const { log, dependencies } = setUp();
  const broken_item = addBody(0, [testItem('abc')]);
  // The last byte belongs to the item's meta. A continuation bit there makes the varint invalid.
  broken_item[broken_item.length - 1] = 0xff;
  for (const body of [broken_item, Buffer.from('ffff', 'hex'), addBody(0, [testItem('abc')]).subarray(0, -1)]) {
    await t.throwsAsync(addItems(body, dependencies), { instanceOf: PhxError, code: 'PROTOBUF_PARSE' });
  }
  t.is(log.proposals, 0);
});

test('a replica that is not master refuses an Add, with a redirect if it knows the master', async (t) => {
  const { log, dependencies } = setUp();
  const body = addBody(0, [testItem('x')]);
  log.role = () => ({ role: 'follower', master: 2 });
  t.deepEqual(await addItems(body, dependencies), {
    code: RetCode.NOT_MASTER,
    redirect: { ip: '127.0.0.1', port: 5200, paxos_port: 5201 },
  });
  log.role = () => ({ role: 'unknown' });
  t.deepEqual(await addItems(body, dependencies), { code: RetCode.NO_MASTER, redirect: null });
  log.role = () => ({ role: 'follower', master: 4 });
  t.deepEqual(await addItems(body, dependencies), { code: RetCode.RANGE_ADDR, redirect: null });
  t.is(log.proposals, 0);
});

test('maps each proposal error to its return code, and stops counting the proposal as in flight', async (t) => {
  const { log, dependencies } = setUp();
  let now_ms = 0;
  const gate = new ProposeGate({ groups: 2, now_ms: () => now_ms });
  const expected = {
    PROPOSE_TIMEOUT: RetCode.PROPOSE_TIMEOUT,
    PROPOSE_FAST_REJECT: RetCode.PROPOSE_FAST_REJECT,
    SIZE_TOO_LARGE: RetCode.SIZE_TOO_LARGE,
    CLOSED: RetCode.PROPOSE,
    // The replica is master again when it builds the reply, so there is no address to redirect to.
    NOT_MASTER: RetCode.NO_MASTER,
  } as const;
  for (const [code, result] of Object.entries(expected)) {
    log.failure = new PhxError(code as keyof typeof expected, 'injected failure');
    t.is((await addItems(addBody(0, [testItem('x')]), { ...dependencies, gate })).code, result, code);
    now_ms += 1_000;
    t.false(gate.isStuck(0, 1), code);
  }
});

test('mastership lost between the check and the proposal redirects to the new master', async (t) => {
  const { log, dependencies } = setUp();
  let calls = 0;
  log.role = () => {
    calls += 1;
    return calls === 1 ? { role: 'master' } : { role: 'follower', master: 3 };
  };
  log.failure = new PhxError('NOT_MASTER', 'lost');
  like(t, await addItems(addBody(0, [testItem('x')]), dependencies), {
    code: RetCode.NOT_MASTER,
    redirect: { ip: '127.0.0.1', port: 5300 },
  });
});

test('while a Paxos group has an overdue proposal, its Adds are refused at once and nothing is proposed', async (t) => {
  const { log, dependencies } = setUp();
  let now_ms = 0;
  const gate = new ProposeGate({ groups: 2, now_ms: () => now_ms });
  gate.begin(0);
  now_ms = 801;
  const refused = await addItems(addBody(0, [testItem('a')]), { ...dependencies, gate });
  t.deepEqual(refused, { code: RetCode.PROPOSE_FAST_REJECT, redirect: null });
  t.is(log.proposals, 0);
  like(t, await addItems(addBody(1, [testItem('a')]), { ...dependencies, gate }), { code: RetCode.OK });
});
