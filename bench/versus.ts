/**
 * `npm run bench -- versus`: the rates of `Producer`, raw Gets and a named queue, relative to another checkout. Each checkout runs its
 * own benchmarks, and the two take turns.
 */
import { progress } from './common/output.js';
import { readOptions, report } from './common/report.js';
import type { Row } from './common/row.js';
import { runSubprocess } from './common/subprocess.js';
import { median } from './storage/medians.js';

const OWN = new URL('../../', import.meta.url);
const EXIT_USAGE = 2;
/** One row of each run is compared. */
const RUNS = {
  enqueue: { command: 'enqueue --concurrency 0 --window 1000 --load 0 --warm-up 3 --seconds 3', row: 0 },
  dequeue: { command: 'dequeue --items 600000 --warm-up 2', row: 0 },
  queues: { command: 'queues --only cycle --rounds 4', row: 1 },
};

/** Returns the median round of each checkout. */
async function compare(checkout: string, command: string, row: number, rounds: number): Promise<Row[]> {
  const other = { system: 'other checkout', folder: checkout, rows: [] as Row[] };
  const own = { system: 'this checkout', folder: OWN, rows: [] as Row[] };
  for (let round = 0; round < rounds; round += 1) {
    for (const { system, folder, rows } of round % 2 === 0 ? [other, own] : [own, other]) {
      progress(`versus: round ${round + 1}, ${system}`);
      rows.push(...(await runSubprocess(folder, command)).slice(row, row + 1));
    }
  }
  const rateOf = ({ items_per_s }: Row): number => Number(items_per_s);
  const base = median(other.rows.map(rateOf));
  return [other, own].flatMap(({ system, rows }) => {
    const ratios = rows.map((row) => rateOf(row) / base);
    const details = { of_checkout: median(ratios), lowest: Math.min(...ratios), highest: Math.max(...ratios) };
    const middle = rows.toSorted((one, next) => rateOf(one) - rateOf(next))[rows.length >> 1];
    return middle === undefined ? [] : { ...middle, subject: 'versus', system, details };
  });
}

const options = readOptions({
  subject: 'versus',
  about: 'Compares the rates of Producer, of raw Gets and of a named queue with those of another built checkout.',
  options: { checkout: '', engine: 'native', rounds: '3', only: Object.keys(RUNS).join() },
  parts: Object.keys(RUNS),
});
const checkout = options?.text('checkout');
if (checkout === null) {
  console.error('--checkout is required');
  process.exitCode = EXIT_USAGE;
} else if (options !== null && checkout !== undefined) {
  await report(options, async () => {
    const rows: Row[] = [];
    for (const engine of options.engines) {
      for (const [, { command, row }] of Object.entries(RUNS).filter(([part]) => options.runs(part))) {
        rows.push(...(await compare(checkout, `${command} --engine ${engine}`, row, options.number('rounds'))));
      }
    }
    return rows;
  });
}
