/** Checks the JSON of a minimal run of the storage benchmark. */
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { engines, temporaryFolder } from '../../../wal/fixture.js';

const SECONDS = ['--seconds', '0.02', '--rounds', '1'];
const SIZES = ['--fill_mib', '4', '--entries_million', '0.05', '--segment_mib', '1', '--size', '128'];

test.serial('a run measures and reports each engine in each section', (t) => {
  const folder = temporaryFolder(t);
  const json = join(folder, 'report.json');
  const args = ['dist/bench/storage.js', '--folder', folder, '--json', json, '--concurrency', '1,64'];
  const output = execFileSync(process.execPath, [...args, ...SECONDS, ...SIZES], { encoding: 'utf8', stdio: 'pipe' });
  const report = JSON.parse(readFileSync(json, 'utf8'));
  const appends: { subject: string; outstanding: number; per_s: number; loop_ns: number; batch_bytes: number }[] =
    report.appends.rows;
  t.deepEqual(
    appends.map(({ subject, outstanding }) => `${subject} ${outstanding}`).sort(),
    [...engines, 'growing'].flatMap((subject) => [`${subject} 1`, `${subject} 64`]).sort(),
  );
  for (const { outstanding, per_s, loop_ns, batch_bytes } of appends) {
    t.true(per_s > 0 && loop_ns > 0);
    // An entry of 128 bytes takes 168 bytes in the log. With one append in flight, each sync writes one entry.
    if (outstanding === 1) t.is(Math.round(batch_bytes), 168);
    else t.true(batch_bytes > 168);
  }
  t.is(report.appends.cells.length, 2);
  for (const { limit_p50_us } of report.appends.cells) t.true(limit_p50_us > 0);
  t.is(report.add.rows.length, 3 * engines.length);
  for (const { engine, records } of report.recovery.rows) t.is(records, 4096, engine);
  for (const section of [report.recovery, report.reads, report.memory]) t.is(section.rows.length, engines.length);
  for (const { index_bytes_per_entry } of report.memory.rows) t.true(index_bytes_per_entry > 1);
  t.is(output.match(/^target .+: (?:met|not met|unknown) \(.+\)$/gm)?.length, 13);
  t.deepEqual(readdirSync(folder), ['report.json'], 'the logs are gone');
});
