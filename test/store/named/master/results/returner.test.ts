/** Which messages a redrive takes back from a dead-letter queue, and what their own queue checks when they arrive. */
import test, { type ExecutionContext } from 'ava';
import type { Init, ReturnRequest, ScanProgress, SendRequest } from '../../../../../src/ts/protocol/messages.js';
import { formatMessageId } from '../../../../../src/ts/protocol/queues/ids.js';
import { like } from '../../../../support/like.js';
import { bodiesOf, message, receiptsOf, sendAll } from '../../fixture.js';
import { assertRefused } from '../../shared_store.js';
import { callService } from '../fixture.js';
import { startJobs } from './fixture.js';

/** A dead letter for each reason has moved from "jobs" to "failed". */
async function withMoved(t: ExecutionContext, reasons: string[]) {
  const master = await startJobs(t, { dead_letter_queue: 'failed' });
  const { store, client, clock, run, queue, reject } = master;
  const ids = await reject(...reasons);
  const moved = (count: number) =>
    clock.until('the dead letters have moved', () => store.partition('failed').messages.count === count);
  await moved(reasons.length);
  const failed = store.queues.connection.targetOf({ queue: await run(client.catalog.getQueue('failed')), index: 0 });
  const takeBack = (fields: Init<ReturnRequest> = {}) =>
    run(callService(store, 'ReturnMessages', failed, { origin: queue, groups: ['default'], ...fields }));
  return { ...master, ids, moved, takeBack };
}

test('a redrive selects by the error', async (t) => {
  const { receive, takeBack } = await withMoved(t, ['declined', 'timed out']);
  await takeBack({ reason: 'timed' });
  t.deepEqual(bodiesOf(await receive()), ['timed out']);
});

test('a redrive selects by the ids that the messages had, in either case', async (t) => {
  const { ids, receive, takeBack } = await withMoved(t, ['first', 'second']);
  await takeBack({ ids: ids.slice(1).map((id) => id.toUpperCase()) });
  t.deepEqual(bodiesOf(await receive()), ['second']);
});

test('a redrive leaves the messages that have failed in another group', async (t) => {
  const { takeBack } = await withMoved(t, ['declined']);
  t.is((await takeBack({ groups: ['audit'] })).count, 0);
});

test('a redrive leaves the messages of another queue, and those that were sent to the dead-letter queue', async (t) => {
  const { client, run, moved, takeBack } = await withMoved(t, []);
  await run(sendAll(client, 'failed', message('direct')));
  await run(client.catalog.createQueue('other', { dead_letter_queue: 'failed' }));
  await run(sendAll(client, 'other', message('foreign')));
  await run(client.leases.nack('other', receiptsOf(await run(client.receive('other'))), { dead: true }));
  await moved(2);
  t.is((await takeBack()).count, 0);
});

test('each step of a redrive examines at most returned_messages_max messages, and the steps miss none', async (t) => {
  const { limit, takeBack } = await withMoved(t, ['a', 'b', 'c']);
  limit({ returned_messages_max: 2 });
  const counts: number[] = [];
  let progress: ScanProgress | undefined;
  do {
    const reply = await takeBack({ progress });
    counts.push(reply.count);
    progress = reply.progress;
  } while (progress !== undefined && counts.length < 9);
  t.deepEqual(counts, [2, 1]);
});

test('a redrive leaves a message that has arrived after its first step', async (t) => {
  const { receive, takeBack } = await withMoved(t, ['early', 'late']);
  await takeBack({ progress: { before: 2, step: 1 } });
  t.deepEqual(bodiesOf(await receive()), ['early']);
});

/** `sendBack` sends a valid returning message to the first partition of "jobs", but with some other fields. */
async function startOrigin(t: ExecutionContext) {
  const master = await startJobs(t, { partitions: 2 });
  const returning = (index = 0, dedup_id = '') => {
    const id = formatMessageId(master.queue, { index, id: 1 });
    return { body: Buffer.from('job'), origin: { queue: 'jobs', group: 'default', id, dedup_id } };
  };
  const valid = { is_return: true, source: 'return/9/0', sequences: [1], messages: [returning()] };
  const sendBack = (fields: Init<SendRequest> = {}) => master.call('Send', { ...valid, ...fields });
  return { ...master, returning, sendBack };
}

test('a partition refuses returning messages with an invalid field, and stores none of them', async (t) => {
  const { store, returning, sendBack } = await startOrigin(t);
  const pair = [returning(), returning()];
  const invalid: [Init<SendRequest>, RegExp][] = [
    [{ source: '' }, /needs a sequence number/],
    [{ source: 'x'.repeat(300) }, /source/],
    [{ sequences: [1, 2] }, /needs a sequence number/],
    [{ sequences: [2, 2], messages: pair }, /each sequence number/],
    [{ from_step_hashes: [1, 2] }, /one for each message/],
    [{ from_step_hashes: [-1] }, /hash of each step/],
    [{ messages: [returning(1)] }, /not from this partition/],
    [{ messages: [message('without an origin')] }, /not from this partition/],
  ];
  for (const [fields, detail] of invalid) await assertRefused(t, sendBack(fields), 'invalid_argument', detail);
  await assertRefused(t, sendBack({ sequences: new Array(1_001).fill(1) }), 'request_too_large');
  t.is(store.log.count('send'), 0);
});

test('a returning message that had no dedup_id adds none to the state', async (t) => {
  const { store, returning, sendBack } = await startOrigin(t);
  await sendBack({ messages: [returning(0, '')] });
  like(t, store.partition('jobs'), { sparse: null, messages: { count: 1 } });
});
