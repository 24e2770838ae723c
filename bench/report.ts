/**
 * `npm run bench -- report`: regenerates the tables and the chart of docs/performance.md. It runs the benchmarks in
 * sequence, takes about 15 minutes, and needs an otherwise idle machine.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { withCleanup, withFolder } from './common/cleanup.js';
import { type Report, readOptions, report } from './common/report.js';
import type { Row } from './common/row.js';
import { chartOf } from './report/chart.js';
import { withTables } from './report/tables.js';

interface Run {
  readonly subject: string;
  readonly args: readonly string[];
}

const RUNS: readonly Run[] = [
  { subject: 'bare', args: [] },
  { subject: 'enqueue', args: [] },
  { subject: 'bare', args: ['--concurrency', '0', '--window', '0', '--rate', '100000', '--grow', '--seconds', '8'] },
  { subject: 'bare', args: ['--size', '1024', '--concurrency', '0', '--window', '10000', '--grow'] },
  { subject: 'enqueue', args: ['--size', '1024', '--concurrency', '0', '--window', '10000', '--load', '0'] },
  { subject: 'enqueue', args: ['--engine', 'native', '--keyed', '--concurrency', '0', '--load', '0'] },
  { subject: 'enqueue', args: ['--turns', '--concurrency', '0', '--window', '10000', '--load', '0'] },
  { subject: 'e2e', args: [] },
  { subject: 'wake', args: [] },
  { subject: 'dequeue', args: [] },
  { subject: 'mixed', args: [] },
  { subject: 'footprint', args: ['--engine', 'native'] },
  { subject: 'recovery', args: ['--engine', 'native', '--items', '300000', '--kills', '5'] },
  { subject: 'lock', args: ['--engine', 'native', '--seconds', '1'] },
];
const SUBJECTS = [...new Set(RUNS.map(({ subject }) => subject))];
const DOCS = new URL('../../docs/', import.meta.url);

const options = readOptions({
  subject: 'report',
  about: 'Runs the benchmarks, and regenerates the tables and the chart of docs/performance.md.',
  options: { only: SUBJECTS.join(','), from: '' },
  parts: SUBJECTS,
});
if (options !== null) {
  const from = options.text('from');
  const measured: Report =
    from === null
      ? await report(options, () => runAll(RUNS.filter(({ subject }) => options.runs(subject))))
      : JSON.parse(await readFile(from, 'utf8'));
  const page = new URL('performance.md', DOCS);
  await writeFile(new URL('performance.svg', DOCS), chartOf(measured.rows));
  await writeFile(page, withTables(await readFile(page, 'utf8'), measured));
  console.log(`\nwritten: ${fileURLToPath(page)} and its chart`);
}

/** Runs each benchmark in its own process. A failed run is reported and contributes no rows. */
function runAll(runs: readonly Run[]): Promise<Row[]> {
  return withFolder(async (folder) => {
    const rows: Row[] = [];
    for (const { subject, args } of runs) {
      const json = join(folder, 'report.json');
      const program = fileURLToPath(new URL(`${subject}.js`, import.meta.url));
      const child = spawn(process.execPath, [...process.execArgv, program, ...args, '--json', json], {
        stdio: ['ignore', 'ignore', 'inherit'],
      });
      const exited = once(child, 'exit');
      const end = async (): Promise<void> => {
        if (child.exitCode === null && child.kill()) await exited;
      };
      const [status] = await withCleanup(end, () => exited);
      if (status === 0) {
        const part: Report = JSON.parse(await readFile(json, 'utf8'));
        rows.push(...part.rows);
      } else {
        console.error(`${subject} ${args.join(' ')} failed`);
        process.exitCode = 1;
      }
    }
    return rows;
  });
}
