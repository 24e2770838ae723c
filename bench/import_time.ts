/**
 * `npm run bench -- import_time`: how long a new process takes to import phxqueue-client, and to import pg-boss. It
 * installs both into an empty project, so it needs the npm registry.
 */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { readOptions } from './common/report.js';
import { median, medianRatio } from './storage/medians.js';

const PG_BOSS = 'pg-boss@12.40.0';

function importMs(cwd: string, name: string): number {
  const source = `const began = performance.now(); await import('${name}'); console.log(performance.now() - began);`;
  return Number(execFileSync(process.execPath, ['--input-type=module', '--eval', source], { cwd, encoding: 'utf8' }));
}

function measure(cwd: string, rounds: number): void {
  const pack = ['scripts/pack/client.mjs', '--pack-destination', cwd];
  const tarball = execFileSync(process.execPath, pack, { encoding: 'utf8' }).trim();
  writeFileSync(join(cwd, 'package.json'), '{ "private": true }');
  execFileSync('npm', ['install', '--no-audit', '--ignore-scripts', '--loglevel=error', tarball, PG_BOSS], { cwd });
  const client_ms: number[] = [];
  const pg_boss_ms: number[] = [];
  for (let round = 0; round < rounds; round += 1) {
    client_ms.push(importMs(cwd, 'phxqueue-client'));
    pg_boss_ms.push(importMs(cwd, 'pg-boss'));
  }
  console.log(`node ${process.version}, medians of ${rounds} rounds`);
  console.log(`phxqueue-client ${median(client_ms).toFixed(1)} ms, ${PG_BOSS} ${median(pg_boss_ms).toFixed(1)} ms`);
  console.log(`ratio ${medianRatio(client_ms, pg_boss_ms).toFixed(2)}`);
}

const about = 'Imports phxqueue-client and pg-boss in turn, each in a new process.';
const options = readOptions({ subject: 'import_time', about, options: { rounds: '21' } });
if (options !== null) {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-import-'));
  try {
    measure(folder, options.number('rounds'));
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}
