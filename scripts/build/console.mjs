// Bundles the web console from src/ts/console into dist/src/console, from where gateways serve it.
import { spawnSync } from 'node:child_process';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

const root = fileURLToPath(new URL('../..', import.meta.url));
const SOURCE = join(root, 'src', 'ts', 'console');
const OUTPUT = join(root, 'dist', 'src', 'console');
/** The packages in the bundle. Their licences require that their notices go with it. */
const BUNDLED = ['preact', 'uplot'];

/** Resolves to false, after printing the errors, if the console does not compile. */
export async function buildConsole({ checks_types = true } = {}) {
  const compiler = join(root, 'node_modules', 'typescript', 'bin', 'tsc');
  if (checks_types && spawnSync(process.execPath, [compiler, '-p', SOURCE], { stdio: 'inherit' }).status !== 0) {
    return false;
  }
  const result = await build({
    entryPoints: [join(SOURCE, 'main.tsx'), join(SOURCE, 'styles', 'main.css')],
    entryNames: '[name]',
    outdir: OUTPUT,
    bundle: true,
    minify: true,
    format: 'esm',
    target: 'es2022',
    banner: { js: `/* Includes ${BUNDLED.join(' and ')}: see licenses.txt beside this file. */` },
  }).catch(() => null);
  if (result === null) return false;
  for (const name of ['index.html', 'icon.svg']) copyFileSync(join(SOURCE, name), join(OUTPUT, name));
  const notices = BUNDLED.map((name) => `${name}\n\n${readFileSync(join(root, 'node_modules', name, 'LICENSE'))}`);
  writeFileSync(join(OUTPUT, 'licenses.txt'), notices.join('\n\n'));
  return true;
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  process.exitCode = (await buildConsole({ checks_types: !process.argv.includes('--no-check') })) ? 0 : 1;
}
