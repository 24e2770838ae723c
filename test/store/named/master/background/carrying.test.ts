/** When, in which commands and how fast old records are carried forward, in a store that allows little garbage. */
import test, { type ExecutionContext } from 'ava';
import { FIRST_PARTITION_NUMBER } from '../../../../../src/ts/protocol/queues/limits.js';
import { targetOf } from '../../../../../src/ts/store/host/context.js';
import type { MasterLimits } from '../../../../../src/ts/store/host/limits.js';
import { KIB, MIB, startVirtual, type VirtualStore } from '../../../../support/virtual_store.js';
import { sendAll } from '../../fixture.js';
import { gapsBetween, restartWith, SWEEP_MS, warningsOf } from './fixture.js';

const GARBAGE_KIB_MIN = 16;
/** A store carries 16 MiB forward in a second. */
const KIB_PER_MS = 16.384;

/** The queue "jobs" holds old messages of these sizes. */
async function withOldMessages(t: ExecutionContext, sizes_kib: number[], limits: Partial<MasterLimits> = {}) {
  const { cluster, clock, store, client, run } = startVirtual(t);
  restartWith(cluster, store, limits, { garbage_bytes_min: GARBAGE_KIB_MIN * KIB });
  const send = (queue: string, sizes: number[]) =>
    run(sendAll(client, queue, ...sizes.map((kib) => ({ body: Buffer.alloc(kib * KIB) }))));
  for (const name of ['jobs', 'other']) await run(client.catalog.createQueue(name));
  await send('jobs', sizes_kib);
  return {
    store,
    client,
    run,
    /** Appends messages that nothing needs any more. */
    async addGarbage(...sizes: number[]) {
      // The log's timeline has one sample for each second.
      await clock.advance(SWEEP_MS);
      await run(client.catalog.createQueue('garbage'));
      await send('garbage', sizes);
      await run(client.catalog.deleteQueue('garbage'));
    },
    /** Resolves to the number of commands that the next sweep causes. */
    async sweep() {
      const before = store.log.count('carry');
      await clock.advance(SWEEP_MS - (clock.monotonic_ms() % SWEEP_MS) + 200);
      return store.log.count('carry') - before;
    },
    /** Returns a list that gets the time of each later command. */
    recordTimes() {
      const times: number[] = [];
      store.log.intercept = (operation) => operation === 'carry' && times.push(clock.monotonic_ms());
      return times;
    },
  };
}

const NO_WORK = { work: 0, carry: Number.POSITIVE_INFINITY };
const DISKS: Record<string, [disk: Partial<VirtualStore>, commands: number]> = {
  'a disk with space': [{}, 0],
  'a disk with space, but none for work': [{ floors: NO_WORK }, 0],
  'a full disk that still admits work': [{ reserve_bytes: MIB }, 0],
  'a full disk that has stalled the workers': [{ reserve_bytes: MIB, floors: NO_WORK }, 1],
};

for (const [name, [disk, commands]] of Object.entries(DISKS)) {
  test(`a log within twice its records and its slack is ${commands ? '' : 'not '}rewritten on ${name}`, async (t) => {
    const { store, addGarbage, sweep } = await withOldMessages(t, [12]);
    await addGarbage(24);
    Object.assign(store, disk);
    t.is(await sweep(), commands);
  });
}

test('a command carries no more records than its limit', async (t) => {
  const { addGarbage, sweep } = await withOldMessages(t, [1, 1, 1, 1, 1], { carried_records_max: 2 });
  await addGarbage(64);
  t.is(await sweep(), 3);
});

test('a command carries half a MiB at most, unless its only record is larger', async (t) => {
  const { addGarbage, sweep } = await withOldMessages(t, [520, 1, 1]);
  await addGarbage(600);
  t.is(await sweep(), 2);
});

test('records are carried forward at 16 MiB a second, in later rounds too', async (t) => {
  const { addGarbage, sweep, recordTimes } = await withOldMessages(t, [160, 160], { carried_records_max: 1 });
  for (const round of ['first', 'second']) {
    await addGarbage(500);
    const times = recordTimes();
    await sweep();
    const [gap_ms = 0] = gapsBetween(times);
    t.true(Math.abs(gap_ms - 160 / KIB_PER_MS) < 2, `the commands of the ${round} round are ${gap_ms} ms apart`);
  }
});

test('a round ends when the disk fills up, so that the next sweep can plan for the reserve', async (t) => {
  const { store, addGarbage, sweep } = await withOldMessages(t, [1, 1], { carried_records_max: 1 });
  await addGarbage(64);
  store.log.intercept = () => Object.assign(store, { reserve_bytes: MIB });
  t.is(await sweep(), 1);
});

test('a reserve that is too small for a record causes neither a command nor a warning', async (t) => {
  const { store, addGarbage, sweep } = await withOldMessages(t, [1]);
  await addGarbage(64);
  store.reserve_bytes = 0;
  t.is(await sweep(), 0);
  t.deepEqual(warningsOf(store), []);
});

const MOVES: Record<string, (store: VirtualStore) => Promise<unknown>> = {
  'is frozen': (store) =>
    store.queues.context.apply(targetOf(store.partition('other')), 'move', { step: 'freeze', epoch: 1 }),
  arrives: (store) => {
    const copy = { queue_uid: 9, queue_id: FIRST_PARTITION_NUMBER + 9 };
    const move = { id: 1, epoch: 1, queue_uid: copy.queue_uid, to_number: copy.queue_id };
    return store.queues.context.apply(copy, 'move', { step: 'open', epoch: 1, move });
  },
};

for (const [state, begin] of Object.entries(MOVES)) {
  test(`nothing is carried forward while another partition of the Paxos group ${state}`, async (t) => {
    const { store, run, addGarbage, sweep } = await withOldMessages(t, [1]);
    await addGarbage(64);
    await run(begin(store));
    t.is(await sweep(), 0);
  });
}

test("the log's timeline forgets the instances that nothing needs", async (t) => {
  const { store, client, run, addGarbage, sweep } = await withOldMessages(t, [1]);
  await addGarbage(1);
  const { timeline } = store.machine.group(0);
  t.is(timeline.samples, 2);
  await run(client.catalog.deleteQueue('jobs'));
  await sweep();
  t.is(timeline.samples, 1);
});
