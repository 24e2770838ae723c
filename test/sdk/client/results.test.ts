import test from 'ava';
import { NonRetryableError, type PhxQueueError } from '../../../src/ts/index.js';
import { assertEventually } from '../../support/waiting.js';
import { fakeServer } from './fake_server.js';
import { all, gate, newName, open, range, SETTINGS, sharedServer } from './fixture.js';

const url = await sharedServer();
const HOUR_MS = 3_600_000;
const KEEPING = { keepResults: true, ...SETTINGS };
const NO_LIMIT = { timeoutMs: 0 };

test("a caller gets the handler's return value, and sees its progress meanwhile", async (t) => {
  const jobs = await (await open(t, url)).createQueue<number, number, { total: number }>(newName(), KEEPING);
  const finish = gate();
  jobs.work(
    async (message) => {
      for (const done of range(100)) void message.progress({ done });
      await finish.opened;
      void message.progress('a report that crosses the ack is no error');
      return { total: 2 * message.body };
    },
    { onError: (error) => t.fail(String(error)) },
  );
  const { id } = await jobs.send(21, { dedupId: 'once', tenant: 'acme' });
  const result = jobs.result({ dedupId: 'once', tenant: 'acme' }, NO_LIMIT);
  await assertEventually(t, async () => (await jobs.get(id)).groups[0]?.progress, { done: 99 });
  t.regex((await jobs.get(id)).groups[0]?.worker ?? '', new RegExp(`:${process.pid}:`));
  finish.open();
  t.is((await result).total, 42);
  const status = await jobs.get({ dedupId: 'once', tenant: 'acme' });
  t.like(status, { id, body: 21 });
  t.deepEqual(status.groups, [
    { group: 'default', state: 'settled', attempts: 1, outcome: 'acknowledged', result: { total: 42 } },
  ]);
});

test('a return value is stored only with keepResults, but an explicit one always', async (t) => {
  const jobs = await (await open(t, url)).createQueue(newName(), SETTINGS);
  const [plain, explicit] = [await jobs.send('plain'), await jobs.send('explicit')];
  jobs.work(async (message) => (message.body === 'plain' ? 'private' : message.ack({ result: null })));
  t.is(await jobs.result(plain.id, NO_LIMIT), undefined);
  t.is(await jobs.result(explicit.id, NO_LIMIT), null);
});

test('a return value that cannot be stored does not repeat the job', async (t) => {
  const jobs = await (await open(t, url)).createQueue<number>(newName(), KEEPING);
  const circular: object[] = [];
  circular.push(circular);
  const values = ['x'.repeat(65_535), circular, 1n, new Map([[1, 2]]), Buffer.of(1), () => 1];
  const codes: string[] = [];
  jobs.work(({ body }) => values[body], { onError: (error) => codes.push((error as PhxQueueError).code) });
  for (const at of values.keys()) {
    const { id } = await jobs.send(at);
    await t.throwsAsync(jobs.result(id, NO_LIMIT), { code: 'result_omitted' });
    const resultOmitted = at === 0 ? 'too_large' : 'not_encodable';
    t.like((await jobs.get(id)).groups, [{ outcome: 'acknowledged', attempts: 1, resultOmitted }]);
  }
  t.deepEqual(
    codes,
    values.map(() => 'result_omitted'),
  );
});

test('many large results that end together are all stored', async (t) => {
  const jobs = await (await open(t, url)).createQueue<number, number, string>(newName(), KEEPING);
  const sent = await jobs.sendBatch(range(150).map((body) => ({ body })));
  jobs.work(({ body }) => String(body).padEnd(60_000), { concurrency: 150 });
  const results = await Promise.all(sent.map(({ id }) => jobs.result(id, NO_LIMIT)));
  t.deepEqual(results.map(Number), range(150));
});

test('a failure reaches the caller, and its status has the causes and the stack', async (t) => {
  const jobs = await (await open(t, url)).createQueue(newName(), KEEPING);
  jobs.work(
    function chargeCard() {
      throw new NonRetryableError('declined', { cause: new RangeError('limit reached') });
    },
    { onError: () => undefined },
  );
  const { id } = await jobs.send('job');
  const reason = 'NonRetryableError: declined; caused by RangeError: limit reached';
  await t.throwsAsync(jobs.result(id, NO_LIMIT), { code: 'message_failed', message: new RegExp(`${reason}$`) });
  const [letter] = await all(jobs.deadLetters({ reason: 'limit reached' }));
  t.like(letter, { id, reason, outcome: 'dead_lettered' });
  t.true(letter?.errors?.[0]?.at instanceof Date);
  t.regex(letter?.errors?.[0]?.reason ?? '', /at .*chargeCard.*\nCaused by RangeError: limit reached\n {4}at /s);
  t.is(await jobs.dropDeadLetters({ reason: 'chargeCard' }), 0);
});

test('a handler postpones its message without using an attempt, and an invalid delay fails the attempt', async (t) => {
  const jobs = await (await open(t, url)).createQueue<string, string, number>(newName(), {
    maxAttempts: 1,
    ...KEEPING,
  });
  let is_early = true;
  jobs.work(
    (message) => {
      if (message.body === 'invalid') return void message.postpone('soon' as never);
      return is_early ? message.postpone(HOUR_MS) : message.attempt;
    },
    { onError: () => undefined },
  );
  const { id } = await jobs.send('valid');
  await assertEventually(t, async () => (await jobs.get(id)).groups[0]?.waitingFor, 'delay');
  is_early = false;
  await jobs.reschedule(id, { deliverAt: new Date(0) });
  t.is(await jobs.result(id, NO_LIMIT), 1);
  await t.throwsAsync(jobs.reschedule(id, { delayMs: 0 }), { code: 'conflict' });
  await t.throwsAsync(jobs.result((await jobs.send('invalid')).id, NO_LIMIT), {
    code: 'message_failed',
    message: /delayMs must be/,
  });
});

test('a wait ends at its time limit, at its signal, with its queue, and with its client', async (t) => {
  const client = await open(t, url);
  const [jobs, deleted] = [await client.createQueue(newName()), await client.createQueue(newName())];
  const [{ id }, other] = [await jobs.send('job'), await deleted.send('job')];
  const controller = new AbortController();
  const ends = [
    t.throwsAsync(jobs.result(id, { signal: controller.signal, ...NO_LIMIT }), { code: 'aborted' }),
    t.throwsAsync(deleted.result(other.id, NO_LIMIT), { code: 'message_not_found' }),
  ];
  const closed = t.throwsAsync(jobs.result(id, NO_LIMIT), { code: 'closed' });
  await t.throwsAsync(jobs.result(id, { timeoutMs: 50 }), { code: 'timeout' });
  controller.abort();
  await deleted.delete();
  await Promise.all(ends);
  await t.throwsAsync(jobs.result(id, { group: 'missing' }), { code: 'group_not_found' });
  for (const misuse of [other, undefined, 7])
    await t.throwsAsync(jobs.get(misuse as never), { code: 'invalid_argument' });
  await client.close();
  await closed;
});

test('a client at which many callers wait renews their requests less often, and returns to short ones', async (t) => {
  const body = { queues: [], groups: [{ group: 'default', outcome: 'acknowledged' }] };
  const server = await fakeServer(t, () => ({ body }));
  const jobs = (await open(t, server.url)).queue('jobs');
  const waitOf = (id: string): number =>
    Number(/wait_ms=(\d+)/.exec(server.seen.find(({ path }) => path.includes(`/${id}?`))?.path ?? '')?.[1]);
  const waits = range(320).map((at) => jobs.result(`id-${at}`, NO_LIMIT));
  await Promise.all(waits);
  await jobs.result('alone', NO_LIMIT);
  t.deepEqual(['id-0', 'id-199', 'alone'].map(waitOf), [10_000, 10_000, 10_000]);
  t.true(waitOf('id-319') > 10_000 && waitOf('id-319') <= 16_000);
});
