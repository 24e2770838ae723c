/** The errors and results that a master accepts in a settlement, and those that it replicates. */
import test, { type ExecutionContext } from 'ava';
import { SMALL_RESULT_BYTES_MAX } from '../../../../../src/ts/common/queue_api/api_limits.js';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import type { Init, Settlement } from '../../../../../src/ts/protocol/messages.js';
import { BATCH_BYTES_MAX, RESULT_BYTES_MAX } from '../../../../../src/ts/protocol/queues/limits.js';
import { ResultNote, SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { detailsOf } from '../../../../../src/ts/store/delivery/settlement.js';
import { STATE_BYTES_MAX } from '../../../../../src/ts/store/queue/limits.js';
import { like } from '../../../../support/like.js';
import type { VirtualStore } from '../../../../support/virtual_store.js';
import { receiptsOf } from '../../fixture.js';
import { startJobs } from './fixture.js';

const { ACK, NACK, RELEASE } = SettleAction;
const RESULT = { notes: [ResultNote.STORED], results: [Buffer.from('paid')] };

/** `details` checks a settlement of one lease. */
async function start(t: ExecutionContext) {
  const { store, target, send } = await startJobs(t, {});
  await send('job');
  const details = (action: number, fields: Init<Settlement> = {}) =>
    detailsOf(store.queues.context, target, complete('Settlement', { action, ids: [1], leases: [1], ...fields }));
  return { store, details };
}

test('an ack with invalid results is refused', async (t) => {
  const { details } = await start(t);
  const invalid: [Init<Settlement>, RegExp][] = [
    [{ results: [] }, /a note and a result/],
    [{ notes: [ResultNote.STORED, ResultNote.STORED] }, /a note and a result/],
    [{ notes: [ResultNote.NO_SPACE] }, /each note/],
    [{ results: [new Uint8Array(RESULT_BYTES_MAX + 1)] }, /size of a result/],
  ];
  for (const [fields, message] of invalid) t.throws(() => details(ACK, { ...RESULT, ...fields }), { message });
});

test('the results of one ack share the limit of a batch', async (t) => {
  const { details } = await start(t);
  const ackOf = (count: number) => {
    const [ids, notes] = [new Array(count).fill(1), new Array(count).fill(ResultNote.STORED)];
    return () => details(ACK, { ids, notes, results: new Array(count).fill(new Uint8Array(RESULT_BYTES_MAX)) });
  };
  t.notThrows(ackOf(BATCH_BYTES_MAX / RESULT_BYTES_MAX));
  like(t, t.throws(ackOf(BATCH_BYTES_MAX / RESULT_BYTES_MAX + 1)), { reason: 'request_too_large' });
});

test('only an ack replicates results', async (t) => {
  const { details } = await start(t);
  t.deepEqual(details(ACK, RESULT), RESULT);
  t.deepEqual(details(RELEASE, RESULT), {});
});

test('a release without a time and a nack with one are accepted', async (t) => {
  const { details } = await start(t);
  for (const duration_ms of [-1, 0]) t.notThrows(() => details(RELEASE, { duration_ms }));
  t.notThrows(() => details(NACK, { duration_ms: 500 }));
});

const SHORTAGES: Record<string, (store: VirtualStore) => unknown> = {
  'the disk': (store) => Object.assign(store, { reserve_bytes: 0 }),
  'the memory': (store) => Object.assign(store.memory_limits, { state_bytes_max: 1 }),
  'the state of the Paxos group': (store) => Object.assign(store.state, { state_bytes: STATE_BYTES_MAX }),
};

for (const [name, fill] of Object.entries(SHORTAGES)) {
  test(`while ${name} is full, a note takes the place of each error and result`, async (t) => {
    const { store, details } = await start(t);
    fill(store);
    t.deepEqual(details(NACK, { reason: Buffer.from('declined') }).notes, [ResultNote.NO_SPACE]);
    t.deepEqual(details(ACK, RESULT), { notes: [ResultNote.NO_SPACE] });
  });
}

test('an ack names the results that it has left out for lack of space, but not those that it repeats', async (t) => {
  const { store, client, run, send, receive } = await startJobs(t, {});
  await send('early', 'late');
  const receipts = receiptsOf(await receive({ max: 2 }));
  await run(client.leases.ack('jobs', receipts.slice(0, 1), { results: RESULT.results }));
  Object.assign(store.memory_limits, { state_bytes_max: 1 });
  const omitted: number[][] = [];
  const results = [...RESULT.results, ...RESULT.results];
  await run(client.leases.ack('jobs', receipts, { results, onResultOmitted: (...each) => omitted.push(each) }));
  t.deepEqual(omitted, [[1, ResultNote.NO_SPACE]]);
});

test('at level 8, an ack succeeds without what only level 9 can store', async (t) => {
  const { store, target, client, run, send, receive } = await startJobs(t, {}, 8);
  await send('large', 'not kept', 'plain');
  const receipts = receiptsOf(await receive({ max: 3 }));
  const results = [new Uint8Array(SMALL_RESULT_BYTES_MAX + 1), ResultNote.NOT_KEPT];
  t.deepEqual(await run(client.leases.ack('jobs', receipts.slice(0, 2), { results })), [null, null]);
  t.deepEqual(await run(client.leases.ack('jobs', receipts.slice(2), { not_kept: true })), [null]);
  const { outcomes } = store.queues.context.partition(target).laneGroup(target.group_id);
  t.deepEqual([outcomes.summary(1)?.note, outcomes.not_kept.count], [ResultNote.TOO_LARGE, 0]);
});
