/** The identity of a spawned child depends only on the earlier equal children, unless its run may have used the index. */
import test, { type ExecutionContext } from 'ava';
import { assert } from '../../../../src/ts/errors.js';
import type { SpawnPart } from '../../../../src/ts/store_client/queues/workflows/workflow_client.js';
import { testItem } from '../../requests.js';
import { message } from '../fixture.js';
import { type Job, type KeyStore, startAtLevel8, startKeys } from './fixture.js';

/** Stores a part of a spawn, with a child for each letter. */
function spawn({ run, client }: KeyStore, job: Job, letters: string, part: Partial<SpawnPart> = {}) {
  const messages = [...letters].map((letter) => message(letter));
  const fields = { name: 'bill', queue: 'invoices', shares_details: false, receipt: job.message.receipt };
  return run(client.workflows.spawn(job.queue, { messages, generation: job.continuations, ...fields, ...part }));
}

/** Finishes the children, because a replay keeps the journal of a parent whose children still run. */
async function takeKeys(keys: KeyStore): Promise<string[]> {
  const jobs = await keys.takeAll('invoices');
  await finish(keys, ...jobs);
  return jobs.map((job) => job.idempotency_key);
}

/** Acknowledges jobs, and lets their parents learn of it. */
async function finish(keys: KeyStore, ...jobs: Job[]): Promise<void> {
  for (const job of jobs) await keys.ack(job);
  await keys.clock.advance(300);
}

/** Stores a whole spawn of different letters with counts, as a worker of 1.0 does, and returns the keys of its children. */
async function bill(keys: KeyStore, job: Job, letters = 'abc'): Promise<string[]> {
  await spawn(keys, job, letters, { equal_before: [...letters].map(() => 0) });
  return takeKeys(keys);
}

/** Like `bill`, for a worker of 0.8.0. */
async function billByIndex(keys: KeyStore, job: Job): Promise<string[]> {
  await spawn(keys, job, 'abc');
  const found = await takeKeys(keys);
  assert(found.length === 3, 'the children have arrived');
  return found;
}

async function createRun(keys: KeyStore, queue = 'runs'): Promise<void> {
  for (const name of new Set([queue, 'runs', 'invoices'])) await keys.create(name);
  await keys.send(queue, message('January'));
}

/** Bills in the waiting run, and expects the other keys to stay when a restore repeats it without the first child. */
async function checkShorterList(t: ExecutionContext, keys: KeyStore): Promise<void> {
  const restore = keys.backUp();
  const first = await bill(keys, await keys.take('runs'));
  t.is(first.length, 3);
  restore();
  t.deepEqual(await bill(keys, await keys.take('runs'), 'bc'), first.slice(1));
}

test('a restored spawn with a shorter list keeps the keys of the other children', async (t) => {
  const keys = startKeys(t);
  await createRun(keys);
  const restore = keys.backUp();
  await spawn(keys, await keys.take('runs'), 'abcb', { equal_before: [0, 0, 0, 1] });
  const first = await takeKeys(keys);
  t.is(new Set(first).size, 4);
  restore();
  await spawn(keys, await keys.take('runs'), 'bcb', { equal_before: [0, 0, 1] });
  t.deepEqual(await takeKeys(keys), first.slice(1));
});

test('a queue from before feature level 9 identifies the children of later messages by their content', async (t) => {
  const keys = startAtLevel8(t);
  await createRun(keys);
  await keys.ack(await keys.take('runs'));
  await keys.raise();
  await keys.send('runs', message('February'));
  keys.store.checkpoint();
  keys.store.restart();
  await checkShorterList(t, keys);
});

test('a workflow from before the raise stops using the index when it continues as new', async (t) => {
  const keys = startAtLevel8(t);
  await createRun(keys);
  await keys.raise();
  await keys.continueAsNew(await keys.take('runs'));
  await checkShorterList(t, keys);
});

for (const last_run of ['before', 'after']) {
  test(`a replay repeats the keys of every run of a workflow whose last run began ${last_run} the raise`, async (t) => {
    const keys = startAtLevel8(t);
    await createRun(keys);
    /** Bills in one run, and ends it. */
    const runOnce = async (billing: typeof billByIndex, is_last: boolean): Promise<string[]> => {
      const job = await keys.take('runs');
      const found = await billing(keys, job);
      await (is_last ? keys.ack(job) : keys.continueAsNew(job));
      return found;
    };
    const first = [await runOnce(billByIndex, false), await runOnce(billByIndex, last_run === 'before')];
    await keys.raise();
    if (last_run === 'after') first.push(await runOnce(bill, false), await runOnce(bill, true));
    for (let replays = 0; replays < 2; replays += 1) {
      await keys.replay('runs');
      for (const [at, expected] of first.entries()) t.deepEqual(await runOnce(bill, at === first.length - 1), expected);
    }
  });
}

test('an item of a pub from before the raise keeps the index, although its id is above its position', async (t) => {
  const keys = startAtLevel8(t);
  const { cluster, store, clock, client } = keys;
  cluster.pubs = [{ pub_id: 1, name: '', consumer_group_ids: [], partitions: [{ store_id: 1, queue_id: 0 }] }];
  await keys.create('invoices');
  await keys.run(client.catalog.putGroup('pub-1', 'default'));
  await store.add(0, testItem('of another pub', { pub_id: 2 }), testItem('January'));
  await clock.advance(2_000);
  const by_index = await billByIndex(keys, await keys.take('pub-1'));
  await keys.raise();
  await store.add(0, testItem('February'));
  await clock.advance(2_000);
  await keys.replay('pub-1');
  const [january] = await keys.takeAll('pub-1');
  t.deepEqual(january && (await bill(keys, january)), by_index);
});

test('a spawn that a worker of 0.8.0 has begun after the raise keeps the index, also in a replay', async (t) => {
  const keys = startKeys(t);
  await createRun(keys);
  const restore = keys.backUp();
  const by_index = await billByIndex(keys, await keys.take('runs'));
  restore();
  const job = await keys.take('runs');
  await spawn(keys, job, 'a', { done: false });
  await spawn(keys, job, 'bc', { first_index: 1, equal_before: [0, 0] });
  t.deepEqual(await takeKeys(keys), by_index);
  await keys.ack(job);
  await keys.replay('runs');
  t.deepEqual(await bill(keys, await keys.take('runs')), by_index);
});

test('a spawn without counts does not affect the next run', async (t) => {
  const keys = startKeys(t);
  await createRun(keys);
  const job = await keys.take('runs');
  await spawn(keys, job, 'a');
  await keys.ack(await keys.take('invoices'));
  await keys.continueAsNew(job);
  await checkShorterList(t, keys);
});

/** The ways in which a message of the queue `starts` leads to one of `runs`. */
const SENDERS: Record<string, (keys: KeyStore, job: Job, counts: number[]) => Promise<unknown>> = {
  child: async (keys, job, equal_before) => {
    await spawn(keys, job, 'r', { queue: 'runs', equal_before });
    await keys.ack(job);
  },
  'follow-up': (keys, job) => keys.ack(job, 'runs', message('r')),
  'dead-letter copy': async (keys, job) => {
    await keys.run(keys.client.catalog.updateQueue('starts', { dead_letter_queue: 'runs' }));
    await keys.kill(job);
  },
};

for (const [kind, send] of Object.entries(SENDERS)) {
  test(`a ${kind} from before the raise keeps the index when a replay sends it again`, async (t) => {
    const keys = startAtLevel8(t);
    await createRun(keys, 'starts');
    await send(keys, await keys.take('starts'), []);
    const run = await keys.take('runs');
    const first = await billByIndex(keys, run);
    await finish(keys, run);
    await keys.raise();
    await keys.replay('starts');
    await send(keys, await keys.take('starts'), [0]);
    t.deepEqual(await bill(keys, await keys.take('runs')), first);
  });

  test(`a ${kind} that still waits for its queue at the raise has the same keys in a replay`, async (t) => {
    const keys = startAtLevel8(t);
    const limit = (max_bytes: number) => keys.run(keys.client.catalog.updateQueue('runs', { max_bytes }));
    await createRun(keys, 'starts');
    await keys.send('runs', message('takes the space'));
    await limit(1);
    await send(keys, await keys.take('starts'), []);
    await keys.clock.advance(2_000);
    const filler = await keys.take('runs');
    await keys.raise();
    await keys.ack(filler);
    await limit(0);
    await keys.clock.advance(10_000);
    const run = await keys.take('runs');
    const first = await bill(keys, run);
    t.is(first.length, 3);
    await finish(keys, run);
    await keys.replay('starts');
    await send(keys, await keys.take('starts'), [0]);
    t.deepEqual(await bill(keys, await keys.take('runs')), first);
  });

  test(`a ${kind} of later work identifies its own children by their content`, async (t) => {
    const keys = startKeys(t);
    await createRun(keys, 'starts');
    await send(keys, await keys.take('starts'), [0]);
    await keys.clock.advance(300);
    await checkShorterList(t, keys);
  });
}

test('the child of a worker of 0.8.0 keeps the index through a replay and a dead-letter queue', async (t) => {
  const keys = startKeys(t);
  await createRun(keys, 'starts');
  await keys.create('failed');
  await keys.run(keys.client.catalog.updateQueue('runs', { dead_letter_queue: 'failed' }));
  await SENDERS['child']?.(keys, await keys.take('starts'), []);
  const run = await keys.take('runs');
  const first = await billByIndex(keys, run);
  await finish(keys, run);
  await keys.replay('starts');
  await SENDERS['child']?.(keys, await keys.take('starts'), [0]);
  await keys.kill(await keys.take('runs'));
  await keys.clock.advance(2_000);
  t.is(await keys.bringBack('runs'), 1);
  t.deepEqual(await bill(keys, await keys.take('runs')), first);
});

test('a message from before feature level 9 keeps the index, so a restore across the raise changes no key', async (t) => {
  const keys = startAtLevel8(t);
  await createRun(keys);
  const restore = keys.backUp();
  await spawn(keys, await keys.take('runs'), 'abb');
  const first = await takeKeys(keys);
  restore();
  await keys.raise();
  await keys.run(keys.client.catalog.updateQueue('runs', { max_attempts: 9 }));
  await spawn(keys, await keys.take('runs'), 'abb', { equal_before: [0, 0, 1] });
  t.deepEqual(await takeKeys(keys), first);
});

test('equal children have different keys if one part has counts and another has none', async (t) => {
  const keys = startKeys(t);
  await createRun(keys);
  const job = await keys.take('runs');
  await spawn(keys, job, 'ab', { done: false });
  await spawn(keys, job, 'b', { first_index: 2, equal_before: [1] });
  t.is(new Set(await takeKeys(keys)).size, 3);
});

test('counts that are missing, too high or equal for equal children are refused', async (t) => {
  const keys = startKeys(t);
  await createRun(keys);
  const job = await keys.take('runs');
  for (const equal_before of [[0], [0, 2], [0, 0]])
    await t.throwsAsync(spawn(keys, job, 'aa', { equal_before }), { message: /^equal_before must/ });
  t.deepEqual(await takeKeys(keys), []);
});
