import test from 'ava';
import { DELAY_MS_MAX } from '../../../../src/ts/common/queue_api/api_limits.js';
import { PhxError } from '../../../../src/ts/errors.js';
import { type AddRequest, type DelayedItem, encode, type Init } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import { delayItems } from '../../../../src/ts/store/numbered/delayed/service.js';
import { ProposeGate } from '../../../../src/ts/store/shared/propose_gate.js';
import { like } from '../../../support/like.js';
import { MemoryLog } from '../../../support/memory_log.js';
import { STORE_ID, TEST_ADD_SETTINGS, TEST_REPLICAS, TOPIC_ID, testItem, testView } from '../../requests.js';

const NOW_MS = 1_700_000_000_000;

function setUp(view = testView()) {
  const machine = new StoreStateMachine(2);
  const log = new MemoryLog(machine, 2, TEST_REPLICAS);
  const dependencies = { view, log, machine, ...TEST_ADD_SETTINGS, now_ms: () => NOW_MS };
  const send = (delayed_items: readonly Init<DelayedItem>[], more: Init<AddRequest> = {}, changes = {}) => {
    const body = encode('AddRequest', { topic_id: TOPIC_ID, store_id: STORE_ID, queue_id: 3, delayed_items, ...more });
    return delayItems(body, { ...dependencies, ...changes });
  };
  return { machine, log, send };
}

const item = encode('QItem', testItem('a'));

test('an item is due at its absolute time, or after its delay on the clock of the store', async (t) => {
  const { machine, send } = setUp();
  const sent = [{ item, deliver_at_ms: 5n }, { item, delay_ms: 7n }, { item }];
  like(t, await send(sent), { code: RetCode.OK, kept_items: 3, known_items: 3, sequenced: false });
  t.deepEqual(
    [...machine.features(1).delayed.all()].map(({ due_ms }) => due_ms),
    [5, NOW_MS + 7, NOW_MS],
  );
  t.is(await send([]), null);
});

test('stores an item with a repeated sequence number once', async (t) => {
  const { machine, send } = setUp();
  const sent = [{ item, delay_ms: 7n, sequence: 1n }];
  like(t, await send(sent, { producer_id: 9n }), { kept_items: 1, sequenced: true });
  like(t, await send(sent, { producer_id: 9n }), { kept_items: 0, known_items: 1, sequenced: true });
  t.is(
    machine.sum(({ delayed }) => delayed.count),
    1,
  );
});

test('refuses invalid requests with an error code and stores nothing', async (t) => {
  const { machine, log, send } = setUp();
  const due = { item, delay_ms: 7n };
  like(t, await send([due], { topic_id: 1 }), { code: RetCode.RANGE_TOPIC });
  like(t, await send([due], { store_id: 2 }), { code: RetCode.RANGE_STORE });
  like(t, await send([due], { queue_id: 10 }), { code: RetCode.RANGE_PUB });
  const other_topic = encode('QItem', testItem('a', { meta: { topic_id: 1 } }));
  like(t, await send([due, { item: other_topic }]), { code: RetCode.RANGE_TOPIC });
  like(t, await send([{ item, delay_ms: BigInt(DELAY_MS_MAX) + 1n }]), { code: RetCode.ARG });
  await t.throwsAsync(send([{ item: Buffer.from([0xff]) }]), { code: 'PROTOBUF_PARSE' });
  await t.throwsAsync(send([{ item, deliver_at_ms: 2n ** 60n }]), { code: 'PROTOBUF_PARSE' });
  like(t, await send([due], {}, { hasSpace: () => false }), { code: RetCode.PROPOSE_FAST_REJECT });
  log.role = () => ({ role: 'follower', master: 2 });
  like(t, await send([due]), { code: RetCode.NOT_MASTER });
  log.role = () => ({ role: 'master' });
  t.is(log.proposals, 0);
  let now_ms = 0;
  const gate = new ProposeGate({ groups: 2, now_ms: () => now_ms });
  log.failure = new PhxError('PROPOSE_TIMEOUT', 'no majority');
  like(t, await send([due], {}, { gate }), { code: RetCode.PROPOSE_TIMEOUT });
  now_ms = 1_000;
  t.false(gate.isStuck(1, 1), 'a failed proposal does not count as in flight');
  t.is(
    machine.sum(({ delayed }) => delayed.count),
    0,
  );
});

test('enforces the request limits and one memory limit across all Paxos groups', async (t) => {
  const { send } = setUp(testView({ items_max: 2, items_byte_size_limit: 3 * item.length, delayed_bytes_max: 900 }));
  const due = { item, delay_ms: 7n };
  like(t, await send([due, due, due]), { code: RetCode.SIZE_TOO_LARGE });
  const large = { item: encode('QItem', testItem('x'.repeat(3 * item.length))) };
  like(t, await send([large]), { code: RetCode.SIZE_TOO_LARGE });
  like(t, await send([due, due]), { code: RetCode.OK });
  like(t, await send([due], { queue_id: 2 }), { code: RetCode.OK });
  like(t, await send([due], { queue_id: 2 }), { code: RetCode.PROPOSE_FAST_REJECT });
});

test('items in flight count against the memory limit until their proposal fails', async (t) => {
  const { log, send } = setUp(testView({ delayed_bytes_max: 900 }));
  const due = { item, delay_ms: 7n };
  log.failure = new PhxError('PROPOSE_TIMEOUT', 'no majority');
  like(t, await send([due, due, due]), { code: RetCode.PROPOSE_TIMEOUT });
  log.failure = null;
  const results = await Promise.all([send([due, due]), send([due, due]), send([due])]);
  t.deepEqual(
    results.map((result) => result?.code),
    [RetCode.OK, RetCode.PROPOSE_FAST_REJECT, RetCode.OK],
  );
});
