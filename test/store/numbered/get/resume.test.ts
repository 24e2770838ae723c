/** A consumer that comes to a new master with the cursors of the former one. */
import test from 'ava';
import { encodeReplay } from '../../../../src/ts/store/numbered/replay/command.js';
import { EMPTY_DIGEST } from '../../../../src/ts/store/shared/digest.js';
import { encodeCursors } from '../../../../src/ts/store/state/command.js';
import { GetFixture, texts } from './get_fixture.js';

const at = (prev: number, next: number) => ({ prev_cursor_id: BigInt(prev), next_cursor_id: BigInt(next) });

const replicate = ({ log }: GetFixture, prev: number) =>
  log.propose(0, encodeCursors([{ queue_id: 0, consumer_group: 1, prev }]));

const replay = ({ log }: GetFixture) =>
  log.propose(
    0,
    encodeReplay('', [{ queue_id: 0, consumer_group: 1, target: 1, through: 2, epoch: 0, point: EMPTY_DIGEST }]),
  );

/** Each item's text is its cursor, and item 5 is in another queue. */
async function newMaster(acknowledged = 2) {
  const master = new GetFixture();
  await master.add('1', '2', '3', '4');
  await master.addTo(1, '5');
  await master.add('6');
  if (acknowledged > 0) await replicate(master, acknowledged);
  return master;
}

test('a consumer continues where it was, and its unfinished items stay unacknowledged', async (t) => {
  const master = await newMaster();
  t.deepEqual(texts(await master.got(at(3, 4))), ['6']);
  t.deepEqual(texts(await master.got()), ['4', '6']);
});

test('the last acknowledgement of a consumer that stops counts', async (t) => {
  const master = await newMaster();
  await master.got({ limit: 0, ...at(4, 4) });
  t.deepEqual(texts(await master.got()), ['6']);
});

for (const [problem, prev, next] of [
  ["another queue's item", 5, 5],
  ['no item', 7, 7],
  ['more acknowledged than fetched', 6, 4],
] as const) {
  test(`cursors that name ${problem} skip nothing`, async (t) => {
    t.deepEqual(texts(await (await newMaster()).got(at(prev, next))), ['3', '4', '6']);
  });
}

test('the cursors of an earlier cluster skip nothing in a new one', async (t) => {
  t.is((await (await newMaster(0)).got(at(4, 4))).items, 5);
});

test('a master that has served the consumer group accepts only its own cursors', async (t) => {
  const master = await newMaster();
  await master.got({ limit: 1 });
  t.deepEqual(texts(await master.got(at(4, 4))), ['3', '4', '6']);
});

test('the cursors from before a replay do not undo it', async (t) => {
  const master = await newMaster();
  await replay(master);
  t.deepEqual(texts(await master.got(at(4, 4))), ['2', '3', '4', '6']);
});

test('a replay that is applied while the master reads is not undone', async (t) => {
  const master = await newMaster();
  const value = master.log.value.bind(master.log);
  master.log.value = async (group, instance) => {
    master.log.value = value;
    await replay(master);
    return value(group, instance);
  };
  t.deepEqual(texts(await master.got(at(4, 4))), ['2', '3', '4', '6']);
});

test('a consumer continues after a replay that has ended', async (t) => {
  const master = await newMaster();
  await replay(master);
  await replicate(master, 2);
  t.deepEqual(texts(await master.got(at(4, 4))), ['6']);
});
