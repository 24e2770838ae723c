/** Loads the package once more, minified as in an application's bundle. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { buildSync } from 'esbuild';
import { RELEASE } from '../../src/ts/common/copies.js';

/** The exports of a copy. */
export type Copy = typeof import('../../src/ts/client.js') &
  typeof import('../../src/ts/postgres.js') &
  typeof import('../../src/ts/opentelemetry.js');

/** Returns a copy with classes and module state of its own, which says that it belongs to `release`. */
export async function loadCopy(release: string = RELEASE): Promise<Copy> {
  const contents = ['client', 'postgres', 'opentelemetry'].map((name) => `export * from './${name}.js';`).join('');
  const { outputFiles } = buildSync({
    stdin: { contents, resolveDir: resolve('dist/src/ts') },
    external: ['pg', '@opentelemetry/api', '#undici', '#ws'],
    bundle: true,
    minify: true,
    platform: 'node',
    format: 'esm',
    write: false,
  });
  // Only a file inside the checkout finds the external modules.
  const folder = mkdtempSync(resolve('dist/copy-'));
  const file = join(folder, 'copy.mjs');
  writeFileSync(file, outputFiles[0]?.text.replaceAll(RELEASE, release) ?? '');
  return import(pathToFileURL(file).href).finally(() => rmSync(folder, { recursive: true }));
}
