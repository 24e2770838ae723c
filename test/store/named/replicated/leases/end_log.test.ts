/** The log of the order in which a group has finished its messages. */
import test from 'ava';
import { StepBudget } from '../../../../../src/ts/store/queue/step_budget.js';
import { EndLog } from '../../../../../src/ts/store/queue/tables/end_log.js';
import { SectionReader, SectionWriter } from '../../../../../src/ts/store/shared/sections.js';
import { countSurvivors } from '../../../../support/collector.js';
import { like } from '../../../../support/like.js';

/** Enough runs for three of the log's pages. */
const MANY = 150;

const upTo = (count: number): number[] => Array.from({ length: count }, (_, at) => at + 1);
const positionsIn = (log: EndLog): number[] => Array.from(log.from(0, 1), ({ position }) => position);
const timesIn = (log: EndLog): number[] => Array.from(log.from(0, 1), ({ ended_ms }) => ended_ms);

/** The positions 1 to `count`, each of which has ended at the time of its number. */
function logOf(count: number): EndLog {
  const log = new EndLog();
  for (const position of upTo(count)) log.add(position, position);
  return log;
}

function partsOf(log: EndLog): Uint8Array[] {
  const writer = new SectionWriter(0);
  log.encode(writer);
  return writer.parts();
}

test('gives each end back with its own time, in both directions', (t) => {
  const log = logOf(MANY);
  t.deepEqual(timesIn(log), upTo(MANY));
  const newest_first = Array.from(log.from(Number.MAX_SAFE_INTEGER, -1), ({ position }) => position);
  t.deepEqual(newest_first, upTo(MANY).toReversed());
});

test('takes less than a byte for each of many consecutive positions that end at once', (t) => {
  const log = new EndLog();
  for (const position of upTo(1_000)) log.add(position, 5);
  t.true(log.state_bytes < 1_000, `${log.state_bytes} bytes`);
});

test('keeps the ends that it gets after it has run empty', (t) => {
  const log = logOf(1);
  log.removeOldest();
  for (const position of upTo(MANY)) log.add(position, position);
  t.deepEqual(positionsIn(log), upTo(MANY));
});

test('removes its ends oldest first', (t) => {
  const log = logOf(MANY);
  t.deepEqual(
    upTo(MANY).map(() => log.removeOldest()),
    upTo(MANY),
  );
});

test('frees a page once all of its ends are removed', async (t) => {
  const log = logOf(MANY);
  // A snapshot is a header, and then views of the pages.
  const [, first_page] = partsOf(log).map(({ buffer }) => new WeakRef(buffer));
  for (const _end of upTo(MANY / 2)) log.removeOldest();
  t.is(first_page && (await countSurvivors([first_page], 0)), 0);
  t.is(log.newest_ms, MANY);
});

test('a search by time includes the ends of that time', (t) => {
  const log = logOf(3);
  like(t, [...log.from(log.numberAt(2), 1)], [{ ended_ms: 2 }, { ended_ms: 3 }]);
});

test('a decoded log has the ends that were not removed', (t) => {
  const [log, decoded] = [logOf(MANY), new EndLog()];
  log.removeOldest();
  decoded.decode(new SectionReader(Buffer.concat(partsOf(log)), 'snapshot'));
  t.deepEqual([...decoded.from(0, 1)], [...log.from(0, 1)]);
});

test('the end of a forgotten position is removed as that of no message', (t) => {
  const log = logOf(2);
  log.forget(1);
  t.deepEqual([log.removeOldest(), log.removeOldest()], [0, 2]);
});

test('a forgotten position takes no space once its ends are removed, however often it has ended', (t) => {
  const log = logOf(1);
  log.add(1, 2);
  log.forget(1);
  for (const _end of [1, 2]) log.removeOldest();
  t.is(log.state_bytes, 0);
});

test('a purged position that is forgotten no longer waits for the record of its end', (t) => {
  const log = new EndLog();
  log.unrecorded.add(1);
  log.forget(1);
  t.is(log.unrecorded.count, 0);
});

test('lowers as many times as its budget allows, and continues there in the next call', (t) => {
  const log = logOf(6);
  const lowerTwo = (): number[] => {
    const steps = new StepBudget(2);
    log.lowerTimes(2, () => steps.take());
    return timesIn(log);
  };
  t.deepEqual(lowerTwo(), [1, 2, 2, 2, 5, 6]);
  t.deepEqual(lowerTwo(), [1, 2, 2, 2, 2, 2]);
});

test('spends a step only on a time that it lowers', (t) => {
  const steps = new StepBudget(10);
  logOf(6).lowerTimes(2, () => steps.take());
  t.is(steps.left, 6);
});

test('a snapshot keeps its bytes when the times are lowered', (t) => {
  const log = logOf(MANY);
  const parts = partsOf(log);
  const bytes = Buffer.concat(parts);
  log.lowerTimes(10, () => true);
  t.is(log.newest_ms, 10);
  t.true(Buffer.concat(parts).equals(bytes));
});
