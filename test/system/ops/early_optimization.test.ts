import { execFileSync } from 'node:child_process';
import test from 'ava';
import { EarlyOptimization, optimizationOption } from '../../../src/ts/ops/early_optimization.js';

test('the running V8 has the option that it gets, with that default, and an unknown version gets none', (t) => {
  const option = optimizationOption(process.versions.v8);
  const known = execFileSync(process.execPath, ['--v8-options'], { encoding: 'utf8' });
  t.true(option === undefined || known.includes(`default: ${option.name}=${option.usual}\n`));
  t.is(optimizationOption('99.1.2-node.3'), undefined);
});

/** Returns the values that the option gets during some intervals. */
function valuesAfter(...intervals: [records: number, bytes_each: number][]): number[] {
  const values: number[] = [];
  const optimization = new EarlyOptimization('12.4', (flag) => values.push(Number(flag.split('=')[1])));
  const totals = { appended_records: 0, appended_bytes: 0 };
  for (const [records, bytes_each] of intervals) {
    totals.appended_records += records;
    totals.appended_bytes += records * bytes_each;
    optimization.poll(totals);
  }
  return values;
}

const smallCommits = (intervals: number): [number, number][] => Array(intervals).fill([100, 200]);

test('many small commits lower the option in steps, but not in their first seconds', (t) => {
  t.deepEqual(valuesAfter(...smallCommits(7)), []);
  t.deepEqual(valuesAfter(...smallCommits(30)), [1_500, 750, 375, 188, 120]);
});

test('the option returns to its default when batches follow or the store falls idle', (t) => {
  t.deepEqual(valuesAfter(...smallCommits(8), [5, 50_000]), [1_500, 3_000]);
  t.is(valuesAfter(...smallCommits(30), ...Array(20).fill([0, 0])).at(-1), 3_000);
});

test('batches, rare commits and a single burst leave the option alone', (t) => {
  t.deepEqual(valuesAfter(...Array(10).fill([100, 50_000]), [100, 200], ...Array(10).fill([5, 200])), []);
});

test('an unknown version of V8 gets no option under any load', (t) => {
  const flags: string[] = [];
  const optimization = new EarlyOptimization('99.0', (flag) => flags.push(flag));
  for (let polls = 1; polls < 30; polls += 1)
    optimization.poll({ appended_records: 100 * polls, appended_bytes: 100 * polls });
  t.deepEqual(flags, []);
});
