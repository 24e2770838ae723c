/** Tests which mark a restore chooses. The times are in seconds. */
import test from 'ava';
import { candidatesFor, checkChoice, checkComplete } from '../../../src/ts/backup/series/choose.js';
import { listSeries } from '../../../src/ts/backup/series/listing.js';
import { Pruner } from '../../../src/ts/backup/series/prune.js';
import { newClusterId } from '../../../src/ts/restore/target.js';
import { initialList } from '../../../src/ts/serve/changes.js';
import { addSeries, MemoryDestination, nameOf, START_MS, second } from './fixture.js';

/** Resolves to the time of the chosen mark. */
async function choose(destination: MemoryDestination, at?: number, series?: string): Promise<number> {
  const wanted = { at_ms: at === undefined ? undefined : second(at), series };
  const candidates = await candidatesFor(destination, wanted);
  await checkChoice(candidates, wanted, async ({ name }) => name.cluster === 'empty');
  const [{ name, mark }] = candidates;
  checkComplete(await listSeries(destination, name), mark, wanted);
  return (mark.times.began_ms - START_MS) / 1_000;
}

function withMarks(...marks: (number | null)[]): MemoryDestination {
  const destination = new MemoryDestination();
  addSeries(destination, 0, marks);
  return destination;
}

const chooseEach = (destination: MemoryDestination, ...times: (number | undefined)[]): Promise<number[]> =>
  Promise.all(times.map((at) => choose(destination, at)));

test('chooses the last mark that had ended, or the one that began at exactly that time', async (t) => {
  const destination = withMarks(1, null, 2, 3, null);
  t.deepEqual(await chooseEach(destination, 1, 1.999, 2, 2.001, 2.009, 2.01, 68, undefined), [1, 1, 2, 1, 1, 2, 3, 3]);
});

test('refuses a time before, between and after the spans, and names the nearest marks', async (t) => {
  const destination = withMarks(1, 2, 200);
  addSeries(destination, 400, [410]);
  for (const [at, message] of [
    [-5, /nothing before 2019-12-31T23:59:55.000Z: its first time is 2020-01-01T00:00:01.000Z/],
    [0.999, /its first time is 2020-01-01T00:00:01.000Z/],
    [3.011, /in a gap .* --at 2020-01-01T00:00:02.000Z, .* --at 2020-01-01T00:03:20.000Z/],
    [405, /in a gap .* --at 2020-01-01T00:03:20.000Z, .* --at 2020-01-01T00:06:50.000Z/],
    [1e6, /no span .* the last time before it is 2020-01-01T00:06:50.000Z/],
  ] as const) {
    await t.throwsAsync(choose(destination, at), { code: 'CONFIG', message });
  }
  t.deepEqual(await chooseEach(destination, 3.01, 200, 475), [2, 200, 410]);
});

test('refuses a time in a short gap, but not one in which the cluster was idle or another series has marks', async (t) => {
  const destination = withMarks(1, 40, null, 60, null, 64);
  addSeries(destination, 70, [80, 81]);
  addSeries(destination, 82, [85]);
  for (const [at, before, after] of [
    [50, '00:40', '01:00'],
    [60.005, '00:40', '01:00'],
    [66, '01:04', '01:20'],
    [75, '01:04', '01:20'],
  ] as const) {
    const message = new RegExp(`in a gap .* --at \\S+T00:${before}.000Z, .* --at \\S+T00:${after}.000Z`);
    await t.throwsAsync(choose(destination, at), { code: 'CONFIG', message });
  }
  t.deepEqual(await chooseEach(destination, 39, 40, 60, 63, 84), [1, 40, 60, 60, 81]);
  addSeries(destination, 30, [35, 62]);
  t.is(await choose(destination, 50), 40);
});

test('refuses an empty destination, an unfinished base and an unknown series', async (t) => {
  await t.throwsAsync(choose(new MemoryDestination()), { message: /holds no continuous backup/ });
  await t.throwsAsync(choose(withMarks(null)), { message: /no complete base with a mark yet/ });
  await t.throwsAsync(choose(withMarks(1), 1, 'other'), { message: /has no series other/ });
});

test('chooses among the overlapping series of one cluster, and skips an unfinished one', async (t) => {
  const destination = withMarks(1, 5, 9, 13);
  const other = addSeries(destination, 2, [7, 11]);
  addSeries(destination, 12, [null]);
  t.deepEqual(await chooseEach(destination, 6, 8, 10, 12.5, undefined), [5, 7, 9, 11, 13]);
  t.is(await choose(destination, undefined, other), 11);
});

test('a restored cluster takes over from the old one without --series', async (t) => {
  const destination = withMarks(1, 10);
  addSeries(destination, 20, [21, 22], { cluster: 'b' });
  t.deepEqual(await chooseEach(destination, 5, 20.5, 21, 23), [1, 10, 21, 22]);
});

test('takes the newest mark of a restored cluster that has followed the others, and of no other', async (t) => {
  const destination = withMarks(1, 10);
  addSeries(destination, 20, [21, 22], { cluster: newClusterId() });
  t.is(await choose(destination), 22);
  addSeries(destination, 30, [31], { cluster: initialList([]).cluster });
  await t.throwsAsync(choose(destination), { message: /until \S+:22.000Z .* not restored from a backup/ });
  addSeries(destination, 40, [41, 50], { cluster: newClusterId() });
  t.is(await choose(destination), 50);
  addSeries(destination, 45, [46, 60], { cluster: newClusterId() });
  await t.throwsAsync(choose(destination), { message: /until \S+:50.000Z .* may be a trial copy/ });
});

test('does not take a trial copy for the successor once its early series are pruned', async (t) => {
  const destination = withMarks(1, 50);
  // The id of a cluster has no time before 2024.
  const later = (Date.UTC(2025, 0) - START_MS) / 1_000;
  addSeries(destination, later, [later + 1, later + 50]);
  const cluster = newClusterId(second(later + 20));
  const early = addSeries(destination, later + 30, [later + 31, later + 100], { cluster });
  addSeries(destination, later + 90, [later + 91, later + 5_000], { cluster });
  t.true((await new Pruner(destination, 1_000_000).prune(second(later + 5_000), [])).includes(early));
  await t.throwsAsync(choose(destination), { message: /may be a trial copy/ });
});

test('ignores an earlier cluster that is empty, but not one before it', async (t) => {
  const destination = new MemoryDestination();
  addSeries(destination, 20, [21, 22], { cluster: 'empty' });
  addSeries(destination, 30, [31, 500], { cluster: 'b' });
  t.is(await choose(destination), 500);
  addSeries(destination, 490, [491], { cluster: 'empty' });
  t.deepEqual(await chooseEach(destination, 500, undefined), [500, 500]);
  addSeries(destination, 0, [1, 10]);
  await t.throwsAsync(choose(destination), { message: /until \S+:10.000Z/ });
});

test('does not take the newest mark unasked if it may be that of an empty cluster which replaced the lost one', async (t) => {
  const destination = new MemoryDestination();
  addSeries(destination, 0, [1]);
  const lost = addSeries(destination, 5, [6, 10]);
  const empty = addSeries(destination, 600, [601], { cluster: 'b' });
  const { message } = await t.throwsAsync(choose(destination), { code: 'CONFIG', message: /several clusters/ });
  t.true(message.includes(`not restored from a backup, with --series ${empty}`));
  t.true(message.includes(`until 2020-01-01T00:00:10.000Z with --series ${lost}`));
  t.deepEqual([await choose(destination, undefined, lost), await choose(destination, undefined, empty)], [10, 601]);
});

test('needs --series for a time at which two clusters wrote', async (t) => {
  const destination = new MemoryDestination();
  const old = addSeries(destination, 0, [1, 10, 30]);
  const trial = addSeries(destination, 20, [21, 31, 90, 140], { cluster: 'b' });
  for (const at of [30.5, 32, 91]) {
    const { message } = await t.throwsAsync(choose(destination, at), { message: /two clusters wrote/ });
    t.true(message.includes(`--series ${old}`) && message.includes(`--series ${trial}`));
  }
  t.deepEqual([await choose(destination, 32, old), await choose(destination, 32, trial)], [30, 31]);
  t.deepEqual(await chooseEach(destination, 15, 141), [10, 140]);
});

test('after a step of the clock, each time still selects its own mark, and the newest is the last one', async (t) => {
  t.deepEqual(await chooseEach(withMarks(10, 20, 30, 15, 16), 20, 25, 30, 15, 17, undefined), [20, 20, 30, 15, 16, 16]);
  t.deepEqual(await chooseEach(withMarks(10, 9_000, 11, 12), 11.5, 9_000, undefined), [11, 9_000, 12]);
});

test('refuses a time whose mark may be a missing object, but not an earlier one', async (t) => {
  const destination = withMarks(1, 2, 3, 4);
  destination.lose(nameOf('log', 3));
  t.deepEqual(await chooseEach(destination, 1.5, 2), [1, 2]);
  for (const at of [3.5, 4, undefined]) await t.throwsAsync(choose(destination, at), { message: /03-\* is missing/ });
});
