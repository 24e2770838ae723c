import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import test from 'ava';
import { fromNativeError } from '../../../src/ts/wal/native_binding.js';
import { nativeAvailable, openLog } from '../../../src/ts/wal/open.js';
import { like } from '../../support/like.js';
import { engines, identity, open, temporaryFolder } from '../../wal/fixture.js';

test('auto selects the native engine if it is available', async (t) => {
  const log = await openLog({ engine: 'auto', folder: join(temporaryFolder(t), 'log'), identity });
  t.is(log.engine, nativeAvailable().available ? 'native' : 'portable');
  await log.close();
});

test('reports why the addon is unavailable, and fails with CONFIG if it is required', async (t) => {
  const { available, reason } = nativeAvailable();
  t.is(reason === '', available);
  if (available) return;
  await t.throwsAsync(openLog({ engine: 'native', folder: join(temporaryFolder(t), 'log'), identity }), {
    code: 'CONFIG',
    message: reason,
  });
});

test('converts errors of the addon by their code prefix', (t) => {
  like(t, fromNativeError(new Error('LOG_IO: disk\nfull')), {
    code: 'LOG_IO',
    message: 'disk\nfull',
    retryable: false,
  });
  like(t, fromNativeError(new Error('PROPOSE_FAST_REJECT: later')), { code: 'PROPOSE_FAST_REJECT', retryable: true });
  const bug = new Error('something else: LOG_IO: x');
  t.is(fromNativeError(bug), bug);
  t.is(fromNativeError('LOG_IO: no error'), 'LOG_IO: no error');
});

for (const engine of engines) {
  test(`${engine}: defaults to 32 MiB segments, and asserts on an invalid size or identity`, async (t) => {
    const folder = join(temporaryFolder(t), 'log');
    for (const segment_bytes of [4096, 8193, 2 ** 30 + 4096]) {
      await t.throwsAsync(open(t, engine, folder, { segment_bytes }), { name: 'AssertionError' });
    }
    const short = identity.subarray(1);
    await t.throwsAsync(open(t, engine, folder, { identity: short }), { name: 'AssertionError' });
    const log = await openLog({ engine, folder, identity });
    const body = [new Uint8Array(31 * 2 ** 20)];
    await new Promise<void>((resolve, reject) => {
      log.append([{ kind: 1, group: 1, instance: 1, body }], (error) => (error === null ? resolve() : reject(error)));
    });
    t.is(log.stats().segments, 1);
    await log.close();
  });

  test(`${engine}: only a pending append keeps the process alive, not an open log`, (t) => {
    const module = fileURLToPath(new URL('../../../src/ts/wal/open.js', import.meta.url));
    const program = `
      import { openLog } from ${JSON.stringify(module)};
      const [engine, folder] = process.argv.slice(1);
      const log = await openLog({ engine, folder, identity: new Uint8Array(16) });
      log.append([{ kind: 1, group: 1, instance: 1, body: [] }], (error) => console.log('durable', error));
    `;
    const folder = join(temporaryFolder(t), 'log');
    const args = ['--input-type=module', '--eval', program, engine, folder];
    const { status, stdout } = spawnSync(process.execPath, args, { encoding: 'utf8', timeout: 60_000 });
    t.is(stdout, 'durable null\n');
    t.is(status, 0);
  });
}
