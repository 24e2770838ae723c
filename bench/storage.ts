/**
 * `npm run bench -- storage`: compares the two log engines, without network and Paxos. The same run measures the raw
 * disk. docs/internals/benchmarks.md explains the results.
 */
import { mkdir, writeFile } from 'node:fs/promises';
import { cpus, tmpdir } from 'node:os';
import { withFolder } from './common/cleanup.js';
import type { Options } from './common/options.js';
import { endProgress } from './common/output.js';
import { readOptions } from './common/report.js';
import { runAdd } from './storage/add.js';
import { runAppends } from './storage/appends.js';
import { runFilledLog } from './storage/filled_log.js';
import { runMemory } from './storage/memory.js';

const SCHEMA_VERSION = 1;
const SECTIONS = ['appends', 'add', 'reads', 'recovery', 'memory'];

const asked = readOptions({
  subject: 'storage',
  about: 'Measures both log engines in alternation, without network and Paxos. Size and concurrency apply to appends.',
  options: {
    engine: 'both',
    size: '128,1024,16384',
    concurrency: '1,16,256,2048',
    seconds: '1',
    rounds: '3',
    fill_mib: '1024',
    entries_million: '2',
    segment_mib: '32',
    folder: '',
    'profile-folder': '',
    only: SECTIONS.join(','),
  },
  parts: SECTIONS,
});
if (asked !== null) await run(asked);

async function run(options: Options): Promise<void> {
  const { engines, skipped } = options;
  const [seconds, rounds] = [options.number('seconds'), options.number('rounds')];
  const parent = options.text('folder') ?? tmpdir();
  const machine = {
    node: process.version,
    processors: cpus().length,
    processor: cpus()[0]?.model ?? 'unknown',
    folder: parent,
  };
  console.log(
    `node ${machine.node}, ${machine.processors} × ${machine.processor}, ${machine.folder}; ` +
      `median of ${rounds} × ${seconds} s`,
  );
  if (skipped !== '') console.log(`native skipped: ${skipped}`);
  const report: Record<string, unknown> = { version: SCHEMA_VERSION, machine, engines, seconds, rounds, skipped };
  await mkdir(parent, { recursive: true });
  if (options.runs('appends')) report['appends'] = await withFolder((folder) => runAppends(options, folder), parent);
  if (options.runs('add')) report['add'] = await withFolder((folder) => runAdd(options, folder), parent);
  if (options.runs('reads') || options.runs('recovery')) {
    Object.assign(report, await withFolder((folder) => runFilledLog(options, folder), parent));
  }
  if (options.runs('memory')) report['memory'] = await withFolder((folder) => runMemory(options, folder), parent);
  endProgress();
  const json = options.text('json');
  if (json !== null) await writeFile(json, `${JSON.stringify(report, null, 2)}\n`);
}
