/**
 * `npm run bench -- report`: regenerates the figures of the README and of the manual. It runs the benchmarks in
 * sequence, and needs an otherwise idle machine.
 */
import { readFile, writeFile } from 'node:fs/promises';
import { errorMessage } from '../src/ts/errors.js';
import { type Report, readOptions, report } from './common/report.js';
import type { Row } from './common/row.js';
import { runSubprocess } from './common/subprocess.js';
import { appliesTo, bareFor, GOALS } from './common/targets.js';
import { chartOf } from './report/chart.js';
import { resultsOf, summaryOf, withGenerated } from './report/tables.js';

/** The command line of each run. */
const RUNS: readonly string[] = [
  'peers --rounds 9 --seconds 1.5',
  'bare --seconds 2',
  'enqueue --seconds 2.5 --warm-up 6 --load 0',
  'bare --size 1024 --concurrency 0 --window 10000 --grow --seconds 3',
  'enqueue --size 1024 --concurrency 0 --window 10000 --load 0 --seconds 3 --warm-up 4',
  'bare --size 65536 --concurrency 0 --window 100 --grow --seconds 3',
  'enqueue --size 65536 --concurrency 0 --window 100 --load 0 --seconds 3 --warm-up 3',
  'e2e --window 0 --load 0 --seconds 3 --warm-up 4',
  'dequeue --warm-up 2',
  'footprint --engine native --only memory',
  'recovery --engine native --items 300000 --kills 5',
];
const subjectOf = (run: string): string => run.replace(/ .*/, '');
const SUBJECTS = [...new Set(RUNS.map(subjectOf))];
const ROOT = new URL('../../', import.meta.url);

const options = readOptions({
  subject: 'report',
  about: 'Runs the benchmarks, and regenerates the figures of the README and of the manual.',
  options: { only: SUBJECTS.join(','), from: '' },
  parts: SUBJECTS,
});
if (options !== null) {
  const from = options.text('from');
  const measured: Report =
    from === null
      ? await report(options, () => runAll(RUNS.filter((run) => options.runs(subjectOf(run)))))
      : JSON.parse(await readFile(from, 'utf8'));
  const hasRows = (of_peers: boolean) => measured.rows.some(({ subject }) => (subject === 'peers') === of_peers);
  if (hasRows(true)) await writeFile(new URL('docs/performance.svg', ROOT), chartOf(measured.rows));
  // A page keeps its figures if none of its benchmarks has run.
  const pages = Object.entries({ 'README.md': summaryOf(measured), ...resultsOf(measured) }).filter(([path]) =>
    hasRows(!path.includes('from-files')),
  );
  for (const [path, parts] of pages) await rewrite(path, parts);
  console.log(`\nwritten: ${pages.map(([path]) => path).join(', ')}`);
}

async function rewrite(path: string, parts: readonly string[]): Promise<void> {
  const page = new URL(path, ROOT);
  await writeFile(page, withGenerated(await readFile(page, 'utf8'), parts));
}

/** A failed run is reported and contributes no rows. */
async function runAll(runs: readonly string[]): Promise<Row[]> {
  const rows: Row[] = [];
  for (const run of runs) {
    try {
      rows.push(...(await runSubprocess(ROOT, run)));
    } catch (error) {
      console.error(errorMessage(error));
      process.exitCode = 1;
    }
  }
  return rows.map((row) => withShareOfBare(row, rows));
}

/** Adds a row's rate relative to that of the bare processes, if they ran the same workload. */
function withShareOfBare(row: Row, rows: readonly Row[]): Row {
  const goal = GOALS.find((each) => appliesTo(each, row));
  const ceiling = goal && bareFor(goal, rows)?.items_per_s;
  if (!ceiling || row.items_per_s === null) return row;
  return { ...row, details: { ...row.details, of_bare_processes: row.items_per_s / ceiling } };
}
