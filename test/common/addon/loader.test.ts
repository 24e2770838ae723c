import test from 'ava';
import { addonPlatform } from '../../../src/ts/common/addon/loader.js';

test('the loader chooses the addon by the C library that the process has mapped', (t) => {
  const suffixFor = (path: string): string =>
    addonPlatform(`7f00-7f01 r-xp 00000000 fe:00 12 ${path}\n7ffc-7ffd rw-p 00000000 00:00 0 [stack]\n`).slice(
      `${process.platform}-${process.arch}`.length,
    );
  for (const path of [
    '/lib/ld-musl-x86_64.so.1',
    '/lib/ld-musl-aarch64.so.1 (deleted)',
    '/usr/lib/x86_64-linux-musl/libc.so',
  ]) {
    t.is(suffixFor(path), '-musl', path);
  }
  for (const path of ['/usr/lib/x86_64-linux-gnu/libc.so.6', '/opt/ld-musl-tools/node', ''])
    t.is(suffixFor(path), '', path);
});
