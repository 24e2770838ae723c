// `wal_tool` must read a log that is in use, note that it is in use, and never mistake concurrent changes for damage.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync, statSync } from 'node:fs';
import { watch } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import test from 'ava';
import { startWalTool } from '../../../../cli/wal_tool/fixture.js';
import { TEST_TIMEOUT_MS } from '../../../../support/waiting.js';
import { folderInMemory } from '../../../../wal/fixture.js';

const IN_USE_NOTE = /a running process has the log open \(lock-[0-9a-f]{16}\)/;

test.serial("another process's log is in use while it runs, and is clean or torn after a kill", async (t) => {
  const folder = join(folderInMemory(t), 'log');
  const appender = fileURLToPath(new URL('../../../wal/crash/appender.js', import.meta.url));
  // The output goes to a file, because a full pipe would block the writer.
  const numbers = join(dirname(folder), 'numbers');
  const stdout = openSync(numbers, 'w');
  const child = spawn(process.execPath, [appender, 'portable', folder, '1'], { stdio: ['ignore', stdout, 'inherit'] });
  closeSync(stdout);
  t.teardown(() => child.kill('SIGKILL'));
  const watcher = watch(dirname(folder), { signal: AbortSignal.timeout(TEST_TIMEOUT_MS) });
  for await (const { filename } of watcher) if (filename === 'numbers' && statSync(numbers).size > 0) break;
  for (let round = 0; round < 3; round++) {
    const verified = await startWalTool('verify', folder);
    t.deepEqual([verified.status, verified.stderr], [0, ''], verified.stdout);
    t.regex(verified.stdout, IN_USE_NOTE);
  }
  const refused = await startWalTool('repair', folder, '--write');
  t.is(refused.status, 2);
  t.regex(refused.stderr, /is in use by another process/);
  child.kill('SIGKILL');
  await once(child, 'close');
  const report = JSON.parse((await startWalTool('inspect', folder, '--json')).stdout);
  t.is(report.holder, null);
  t.is(report.locks_left.length, 1);
  const after = JSON.parse((await startWalTool('verify', folder, '--json')).stdout);
  t.deepEqual(
    after.problems.filter(({ kind }: { kind: string }) => kind !== 'torn tail'),
    [],
  );
  t.is((await startWalTool('repair', folder, '--write')).status, 0);
  t.is((await startWalTool('verify', folder)).status, 0);
});
