/** The master's checks of an ack with sends, and the pages of waiting sends. No target of these sends exists. */

import test, { type ExecutionContext } from 'ava';
import { encode, type ForwardedMessage } from '../../../../../src/ts/protocol/messages.js';
import type { QueueErrorReason } from '../../../../../src/ts/protocol/queues/errors.js';
import {
  ACK_SENDS_MAX,
  BATCH_BYTES_MAX,
  BATCH_MESSAGES_MAX,
  BODY_BYTES_MAX,
  DELAY_MS_MAX,
  PARTITIONS_MAX,
} from '../../../../../src/ts/protocol/queues/limits.js';
import { type ArgumentsOf, SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { checkWaitingSend } from '../../../../../src/ts/store/features/forwarding/master/waiting_send_methods.js';
import { waitingSendsOf } from '../../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { STATE_BYTES_MAX } from '../../../../../src/ts/store/queue/limits.js';
import type { NewQueueSettings } from '../../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import { NO_REQUEST_FIELDS } from '../../../../../src/ts/store_client/queues/settling/ack_sends.js';
import { like } from '../../../../support/like.js';
import { message } from '../../fixture.js';
import { assertRefused } from '../../shared_store.js';
import { restartWith } from '../background/fixture.js';
import { startMaster } from '../fixture.js';

const DRAINING_SENDS_MAX = 100;
const recordOf = (bytes: number) => encode('QueueMessage', { body: Buffer.alloc(bytes) });
const SEND: ForwardedMessage = {
  queue_uid: 7,
  queue: 'emails',
  partition: 0,
  record: recordOf(100),
  ...NO_REQUEST_FIELDS,
};
const copies = (length: number, send = SEND) => Array.from({ length }, () => send);
const settlementOf = (...ids: number[]) => ({ action: SettleAction.ACK, ids, leases: ids, duration_ms: -1 });

/** A worker holds some messages, whose ids and lease numbers count from 1. */
async function withLeases(t: ExecutionContext, keys: string[], settings: NewQueueSettings = {}) {
  const master = await startMaster(t, settings);
  const { store, call, send, receive } = master;
  await send(...keys.map((key) => message('job', { key })));
  await receive({ per_key: keys.length });
  return {
    ...master,
    ack: (id: number, sends = [SEND]) =>
      call('Settle', { settlement: settlementOf(id), send_counts: [sends.length], sends }),
    commands: () => store.log.count('ack_with_sends'),
    waiting_sends: waitingSendsOf(store.partition('jobs')),
  };
}

type Leased = Awaited<ReturnType<typeof withLeases>>;

const INVALID_SENDS: Record<string, [fields: Partial<ForwardedMessage>, cause: RegExp]> = {
  'an invalid name of its queue': [{ queue: 'a b' }, /name of a queue/],
  'no id of its queue': [{ queue_uid: 0 }, /queue_uid/],
  'a partition that no queue has': [{ partition: PARTITIONS_MAX }, /partition/],
  'an empty record': [{ record: new Uint8Array(0) }, /size of a record/],
  'a time too far ahead': [{ record: encode('QueueMessage', { deliver_at_ms: DELAY_MS_MAX + 1 }) }, /deliver_at_ms/],
};

for (const [flaw, [fields, cause]] of Object.entries(INVALID_SENDS)) {
  test(`a send with ${flaw} may not wait`, (t) => {
    t.throws(() => checkWaitingSend({ ...SEND, ...fields }, 0), { message: cause });
  });
}

const TOO_MANY_BODIES = BATCH_BYTES_MAX / BODY_BYTES_MAX + 1;
const INVALID_ACKS: Record<string, [fields: () => ArgumentsOf<'Settle'>, reason: QueueErrorReason]> = {
  'a nack with sends': [() => ({ settlement: { ...settlementOf(1), action: SettleAction.NACK } }), 'invalid_argument'],
  'an ack with two counts of sends': [() => ({ send_counts: [1, 0] }), 'invalid_argument'],
  'an ack with fewer sends than its count': [() => ({ send_counts: [2] }), 'invalid_argument'],
  'an ack with too many sends': [
    () => ({ send_counts: [ACK_SENDS_MAX + 1], sends: copies(ACK_SENDS_MAX + 1) }),
    'invalid_argument',
  ],
  'an ack whose sends are too large together': [
    () => ({
      send_counts: [TOO_MANY_BODIES],
      sends: copies(TOO_MANY_BODIES, { ...SEND, record: recordOf(BODY_BYTES_MAX) }),
    }),
    'request_too_large',
  ],
  'a request that names too many refused acks': [
    () => ({ refused_by_client: Array.from({ length: BATCH_MESSAGES_MAX + 1 }, () => ({ id: 1, lease: 1 })) }),
    'request_too_large',
  ],
};

for (const [request, [fields, reason]] of Object.entries(INVALID_ACKS)) {
  test(`${request} is refused with ${reason}`, async (t) => {
    const { call } = await startMaster(t);
    const valid = { settlement: settlementOf(1), send_counts: [1], sends: [SEND] };
    await assertRefused(t, call('Settle', { ...valid, ...fields() }), reason);
  });
}

test('a drop cannot name both numbers and all sends', async (t) => {
  const { call } = await startMaster(t);
  await assertRefused(t, call('DropWaitingSends', { all: true, numbers: [1] }), 'invalid_argument', /not both/);
});

function fillWaitingSends({ waiting_sends }: Leased): void {
  waiting_sends.hasRoom = () => false;
}

test('an ack is refused without a command if the state of its Paxos group is full', async (t) => {
  const { store, ack, commands } = await withLeases(t, ['a']);
  store.state.state_bytes = STATE_BYTES_MAX;
  like(t, await ack(1), { applied: [false], refused: [0], is_store_full: true });
  t.is(commands(), 0);
});

test('a queue without memory takes acks with sends only until 100 sends wait', async (t) => {
  const { store, ack } = await withLeases(t, ['a', 'b']);
  const { memory_limits } = store;
  store.memory_limits = { state_bytes_max: 1, heap_bytes_max: 1 };
  t.deepEqual((await ack(1, copies(DRAINING_SENDS_MAX))).applied, [true]);
  t.deepEqual((await ack(2)).applied, [false]);
  store.memory_limits = memory_limits;
  t.deepEqual((await ack(2)).applied, [true]);
});

test('a repeated ack succeeds, and keeps its bodies out of the log', async (t) => {
  const { store, ack } = await withLeases(t, ['a']);
  const large = { ...SEND, record: recordOf(1_000) };
  await ack(1, [large]);
  const before = store.log.chosen_bytes;
  t.deepEqual((await ack(1, [large])).applied, [true]);
  t.true(store.log.chosen_bytes - before < large.record.length);
});

/** Aborts the first message, and lets the leases expire. */
async function withAbortedMessage(t: ExecutionContext) {
  const leased = await withLeases(t, ['a', 'b'], { lease_ms: 100 });
  const { clock, call } = leased;
  await call('AbortMessage', { id: 1 });
  await clock.advance(200);
  return leased;
}

test('the late ack of an aborted message still stores its sends', async (t) => {
  const { ack, waiting_sends } = await withAbortedMessage(t);
  t.deepEqual((await ack(1)).applied, [true]);
  t.is(waiting_sends.count, 1);
});

test('the late ack of an aborted message can be refused beside an ack that applies', async (t) => {
  const leased = await withAbortedMessage(t);
  fillWaitingSends(leased);
  const answer = await leased.call('Settle', { settlement: settlementOf(1, 2), send_counts: [1, 0], sends: [SEND] });
  like(t, answer, { applied: [false, true], refused: [0] });
  t.deepEqual(answer.out_of_order, []);
});

/** The keys of the held messages, the queue's settings, and the commands that a refusal needs. */
const REFUSED_ACKS: Record<string, [keys: string[], settings: NewQueueSettings, commands: number]> = {
  'that holds up nothing': [['a', 'b'], {}, 0],
  'that a later ack of its key could overtake': [['a', 'a'], {}, 1],
  'whose message takes a limited slot': [['a'], { concurrency: 1 }, 1],
};

for (const [kind, [keys, settings, commands]] of Object.entries(REFUSED_ACKS)) {
  test(`the refusal of an ack ${kind} is ${commands === 0 ? 'not ' : ''}replicated`, async (t) => {
    const leased = await withLeases(t, keys, settings);
    fillWaitingSends(leased);
    t.deepEqual((await leased.ack(1)).refused, [0]);
    t.is(leased.commands(), commands);
  });
}

/** Lists the target queues of all waiting sends, page by page. */
async function pagesOf({ call }: Leased, limit: number): Promise<string[][]> {
  const pages: string[][] = [];
  let after = 0;
  do {
    const { sends, next } = await call('ListWaitingSends', { after, limit });
    pages.push(sends.map(({ queue }) => queue));
    after = next;
  } while (after !== 0 && pages.length < 10);
  return pages;
}

test('the pages of waiting sends are in the order of their numbers, whatever their targets', async (t) => {
  const leased = await withLeases(t, ['a']);
  const other = { ...SEND, queue_uid: 8, queue: 'audit' };
  await leased.ack(1, [SEND, other, SEND, other]);
  t.deepEqual(await pagesOf(leased, 2), [
    ['emails', 'audit'],
    ['emails', 'audit'],
  ]);
});

test('a page of waiting sends ends with the send that fills it, and has room for one of any size', async (t) => {
  const leased = await withLeases(t, ['a']);
  await leased.ack(1, [SEND, SEND, SEND, { ...SEND, record: recordOf(1_000) }]);
  // The master has added an identity to each record.
  const [first] = (await leased.call('ListWaitingSends', { limit: 1 })).sends;
  restartWith(leased.cluster, leased.store, { page_bytes_max: 2 * (first?.record.length ?? 0) });
  t.deepEqual(await pagesOf(leased, 10), [['emails', 'emails'], ['emails'], ['emails']]);
});
