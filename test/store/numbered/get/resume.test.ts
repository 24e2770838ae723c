/** A consumer that comes to a new master with the cursors of the former one. */
import test from 'ava';
import { encodeCursors } from '../../../../src/ts/store/host/state/command.js';
import { encodeReplay } from '../../../../src/ts/store/numbered/replay/command.js';
import { EMPTY_DIGEST } from '../../../../src/ts/store/shared/digest.js';
import { GetFixture, texts } from './get_fixture.js';

/** The position of a consumer that has fetched the items through `next` from the former master. */
async function at(prev: number, next: number) {
  const { session } = await (await newMaster(0)).got({ limit: next, process_id: 1n });
  return { prev_cursor_id: BigInt(prev), next_cursor_id: BigInt(next), next_digest: session?.next_digest ?? 0n };
}

const replicate = ({ log }: GetFixture, prev: number) =>
  log.propose(0, encodeCursors([{ queue_id: 0, consumer_group: 1, prev }]));

const replay = ({ log }: GetFixture) =>
  log.propose(
    0,
    encodeReplay('', [{ queue_id: 0, consumer_group: 1, target: 1, through: 2, epoch: 0, point: EMPTY_DIGEST }]),
  );

/** Each item's text is its cursor, and item 5 is in another queue. */
async function newMaster(acknowledged = 2, third = '3') {
  const master = new GetFixture();
  await master.add('1', '2', third, '4');
  await master.addTo(1, '5');
  await master.add('6');
  if (acknowledged > 0) await replicate(master, acknowledged);
  return master;
}

test('a consumer continues where it was, and its unfinished items stay unacknowledged', async (t) => {
  const master = await newMaster();
  t.deepEqual(texts(await master.got(await at(3, 4))), ['6']);
  t.deepEqual(texts(await master.got()), ['4', '6']);
});

test('the last acknowledgement of a consumer that stops counts', async (t) => {
  const master = await newMaster();
  await master.got({ limit: 0, ...(await at(4, 4)) });
  t.deepEqual(texts(await master.got()), ['6']);
});

for (const [problem, prev, next] of [
  ["another queue's item", 5, 5],
  ['no item', 7, 7],
  ['more acknowledged than fetched', 6, 4],
] as const) {
  test(`cursors that name ${problem} skip nothing`, async (t) => {
    t.deepEqual(texts(await (await newMaster()).got(await at(prev, next))), ['3', '4', '6']);
  });
}

test('the cursors of an earlier cluster skip nothing in a new one', async (t) => {
  t.is((await (await newMaster(0, 'other')).got(await at(4, 4))).items, 5);
});

test('a consumer continues before its first acknowledgement is replicated', async (t) => {
  t.deepEqual(texts(await (await newMaster(0)).got(await at(4, 4))), ['6']);
});

test('items that reuse cursors after a rollback are delivered, even if the first reply is lost', async (t) => {
  const master = await newMaster(2, 'other');
  const request = { limit: 2, ...(await at(4, 4)) };
  t.deepEqual(texts(await master.got(request)), ['other', '4']);
  t.deepEqual(texts(await master.got(request)), ['other', '4']);
  t.true((await master.got({ process_id: 1n, ...request })).session?.diverged);
});

test('a consumer that sends no digest is rewound', async (t) => {
  t.deepEqual(texts(await (await newMaster()).got({ ...(await at(4, 4)), next_digest: 0n })), ['3', '4', '6']);
});

test('a master that has served the consumer group accepts only its own cursors', async (t) => {
  const master = await newMaster();
  await master.got({ limit: 1 });
  t.deepEqual(texts(await master.got(await at(4, 4))), ['3', '4', '6']);
});

test('the cursors from before a replay do not undo it', async (t) => {
  const master = await newMaster();
  await replay(master);
  t.deepEqual(texts(await master.got(await at(4, 4))), ['2', '3', '4', '6']);
});

test('a replay that is applied while the master reads is not undone', async (t) => {
  const master = await newMaster();
  const value = master.log.value.bind(master.log);
  master.log.value = async (group, instance) => {
    master.log.value = value;
    await replay(master);
    return value(group, instance);
  };
  t.deepEqual(texts(await master.got(await at(4, 4))), ['2', '3', '4', '6']);
});

test('a consumer continues after a replay that has ended', async (t) => {
  const master = await newMaster();
  await replay(master);
  await replicate(master, 2);
  t.deepEqual(texts(await master.got(await at(4, 4))), ['6']);
});
