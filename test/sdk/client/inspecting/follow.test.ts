/** Following the status of a message, and serving it as events. */
import test, { type ExecutionContext } from 'ava';
import { type GroupStatus, type Message, toEventStream } from '../../../../src/ts/index.js';
import { OutcomeWaits } from '../../../../src/ts/store/features/results/master/outcome_waits.js';
import { like } from '../../../support/like.js';
import { nodeInProcess } from '../../../support/node.js';
import { assertEventually } from '../../../support/waiting.js';
import { all, newName, open, SETTINGS } from '../fixture.js';

const url = await nodeInProcess();

let waits: OutcomeWaits | undefined;
const { wait } = OutcomeWaits.prototype;
OutcomeWaits.prototype.wait = function (...args) {
  waits = this;
  return wait.apply(this, args);
};

async function setUp(t: ExecutionContext, settings = {}) {
  const jobs = await (await open(t, url)).createQueue(newName(), { keepResults: true, ...SETTINGS, ...settings });
  const { id } = await jobs.send('job', { dedupId: 'once', dedupMode: 'replace' });
  return { jobs, id, receive: async () => (await jobs.receive({ waitMs: 60_000 }))[0] as Message };
}

async function nextOf(statuses: AsyncIterator<GroupStatus, void>): Promise<GroupStatus> {
  return (await statuses.next()).value as GroupStatus;
}

test.serial('yields each change, keeps the progress while the job waits, and ends with the outcome', async (t) => {
  const { jobs, id, receive } = await setUp(t, { historyMs: 0 });
  const statuses = jobs.follow({ dedupId: 'once' });
  like(t, await nextOf(statuses), { state: 'ready', waitingFor: 'worker' });
  const first = await receive();
  like(t, await nextOf(statuses), { state: 'in_flight', attempts: 1 });
  await first.extend();
  await first.progress(60);
  like(t, await nextOf(statuses), { state: 'in_flight', progress: 60 });
  await first.postpone(3_600_000);
  like(t, await nextOf(statuses), { state: 'delayed', progress: 60 });
  await jobs.reschedule(id, { delayMs: 0 });
  await (await receive()).ack({ result: 'done' });
  like(t, (await all(statuses)).at(-1), { outcome: 'acknowledged', result: 'done', progress: undefined });
});

test.serial('follows a replacement, and ends with its dead letter', async (t) => {
  const { jobs, id, receive } = await setUp(t);
  const statuses = jobs.follow(id);
  await statuses.next();
  await jobs.send('newer', { dedupId: 'once', dedupMode: 'replace' });
  const message = await receive();
  await message.progress(10);
  await message.nack({ reason: 'broken', dead: true });
  like(t, (await all(statuses)).at(-1), { outcome: 'dead_lettered', reason: 'broken', progress: 10 });
});

test.serial('rejects for a cancelled message, an unknown group and a signal', async (t) => {
  const { jobs, id } = await setUp(t);
  await t.throwsAsync(all(jobs.follow(id, { group: 'typo' })), { code: 'group_not_found' });
  const stop = new AbortController();
  const [stopped, cancelled] = [jobs.follow(id, { signal: stop.signal }), jobs.follow(id)];
  await Promise.all([stopped.next(), cancelled.next()]);
  stop.abort();
  await t.throwsAsync(stopped.next(), { code: 'aborted' });
  await jobs.cancel(id);
  await t.throwsAsync(cancelled.next(), { code: 'message_not_found' });
});

test.serial('the pages of one message share a wait, which ends when the last one closes', async (t) => {
  const { jobs, id } = await setUp(t);
  const readers = [1, 2, 3].map(() => toEventStream(jobs.follow(id)).body?.getReader());
  await Promise.all(readers.map((reader) => reader?.read()));
  const reads = readers.map((reader) => reader?.read());
  await assertEventually(t, () => waits?.count, 1);
  await Promise.all([...reads, ...readers.map((reader) => reader?.cancel())]);
  await assertEventually(t, () => waits?.count, 0);
});

test.serial('a signal ends the wait of a follower that reads no further', async (t) => {
  const { jobs, id } = await setUp(t);
  const stop = new AbortController();
  await jobs.follow(id, { signal: stop.signal }).next();
  await assertEventually(t, () => waits?.count, 1);
  stop.abort();
  await assertEventually(t, () => waits?.count, 0);
});

test.serial('events have no texts of errors, and a line break in a progress stays in its event', async (t) => {
  const { jobs, id, receive } = await setUp(t);
  const message = await receive();
  const progress = '<b>\n\ndata: {"outcome":"acknowledged"}\r\n';
  await message.progress(progress);
  await message.nack({ reason: 'the password is wrong', dead: true });
  const response = toEventStream(jobs.follow(id));
  t.regex(response.headers.get('content-type') ?? '', /^text\/event-stream/);
  const event = { state: 'dead', attempts: 1, progress, outcome: 'dead_lettered' };
  t.is(await response.text(), `data: ${JSON.stringify(event)}\n\n`);
  t.is(await toEventStream(jobs.follow('unknown')).text(), 'data: {"error":"message_not_found"}\n\n');
});

test.serial('a failure says whether reconnecting may help', async (t) => {
  const { jobs, id } = await setUp(t);
  const textOf = (statuses: AsyncIterable<GroupStatus>) => toEventStream(statuses).text();
  t.is(await textOf(jobs.follow(id, { group: 'none' })), 'data: {"error":"group_not_found"}\n\n');
  const closed = await open(t, url);
  const statuses = closed.queue(jobs.name).follow(id);
  await closed.close();
  t.is(await textOf(statuses), 'data: {"error":"closed","retryable":true}\n\n');
});

test.serial('a stream with a time limit ends its wait, and tells the browser to reconnect', async (t) => {
  const { jobs, id } = await setUp(t);
  t.regex(await toEventStream(jobs.follow(id), { reconnectAfterMs: 200 }).text(), /(?:^|\n\n)retry: 500\n\n$/);
  await assertEventually(t, () => waits?.count ?? 0, 0);
  await jobs.abort(id);
  t.regex(await toEventStream(jobs.follow(id), { reconnectAfterMs: 3_600_000 }).text(), /"aborted"}\n\n$/);
  t.throws(() => toEventStream(jobs.follow(id), { reconnectAfterMs: -1 }), { code: 'invalid_argument' });
});
