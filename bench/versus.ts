/**
 * `npm run bench -- versus`: some rates and one latency, relative to another checkout. Each checkout runs its own
 * benchmarks, and the two take turns.
 */
import { progress } from './common/output.js';
import { readOptions, report } from './common/report.js';
import type { Row } from './common/row.js';
import { runSubprocess } from './common/subprocess.js';
import { median } from './storage/medians.js';

const OWN = new URL('../../', import.meta.url);
const EXIT_USAGE = 2;

/** A benchmark's command line, and the figure of one of its rows that is compared. The default is the rate. */
interface Run {
  readonly command: string;
  readonly row: number;
  readonly metric?: 'p50_ms';
}

const RUNS: Readonly<Record<string, Run>> = {
  enqueue: { command: 'enqueue --concurrency 0 --window 1000 --load 0 --warm-up 3 --seconds 3', row: 0 },
  dequeue: { command: 'dequeue --items 600000 --warm-up 2', row: 0 },
  queues: { command: 'queues --only cycle --rounds 4', row: 1 },
  latency: { command: 'e2e --window 0 --load 0 --seconds 3 --warm-up 4', row: 0, metric: 'p50_ms' },
  push: { command: 'push --concurrency 10 --items 10000 --rounds 2', row: 1 },
  'catch-up': { command: 'recovery --only absence --items 1000000', row: 0 },
};

/** Returns the median round of each checkout. */
async function compare(checkout: string, { command, row, metric }: Run, rounds: number): Promise<Row[]> {
  const other = { system: 'other checkout', folder: checkout, rows: [] as Row[] };
  const own = { system: 'this checkout', folder: OWN, rows: [] as Row[] };
  for (let round = 0; round < rounds; round += 1) {
    for (const { system, folder, rows } of round % 2 === 0 ? [other, own] : [own, other]) {
      progress(`versus: round ${round + 1}, ${system}`);
      rows.push(...(await runSubprocess(folder, command)).slice(row, row + 1));
    }
  }
  const figureOf = (each: Row): number => Number(each[metric ?? 'items_per_s']);
  const base = median(other.rows.map(figureOf));
  return [other, own].flatMap(({ system, rows }) => {
    const ratios = rows.map((row) => figureOf(row) / base);
    const details = { of_checkout: median(ratios), lowest: Math.min(...ratios), highest: Math.max(...ratios) };
    const middle = rows.toSorted((one, next) => figureOf(one) - figureOf(next))[rows.length >> 1];
    return middle === undefined ? [] : { ...middle, subject: 'versus', system, details };
  });
}

const options = readOptions({
  subject: 'versus',
  about:
    'Compares Producer, raw Gets, Consumer, a named queue, push and catch-up with those of another built checkout.',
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
      for (const [, run] of Object.entries(RUNS).filter(([part]) => options.runs(part))) {
        const command = `${run.command} --engine ${engine}`;
        rows.push(...(await compare(checkout, { ...run, command }, options.number('rounds'))));
      }
    }
    return rows;
  });
}
