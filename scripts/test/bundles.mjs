// Bundles the programs that the tests start most often. See start_from_bundle.cjs.
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { isBuiltin } from 'node:module';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { build } from 'esbuild';

const root = fileURLToPath(new URL('../..', import.meta.url));
const COMPILED = join(root, 'dist', 'src', 'ts');
const FOLDER = join(root, 'dist', 'test_bundles');

/** The consumer is missing here, because its handler modules must share their classes with it. */
const LAUNCHERS = [
  'phxqueue',
  'store_main',
  'lock_main',
  'scheduler_main',
  'store_tool_main',
  'lock_tool_main',
  'config_check_main',
  'wal_tool',
];

/** The program that `startServer` of `phxqueue/testing` forks. */
const TEST_SERVER = 'serve/temporary.js';

/** Makes the output a plain script, because Node.js 20 can cache the compiled code of scripts but not of modules. */
const AS_SCRIPT = {
  name: 'as-script',
  setup(bundler) {
    bundler.onResolve({ filter: /^(?:node:|[a-z_/]+$)/ }, ({ path, kind }) => {
      if (!isBuiltin(path) && path !== 'pg') return undefined;
      return kind === 'require-call' ? { path, external: true } : { path, namespace: 'required' };
    });
    bundler.onLoad({ filter: /./, namespace: 'required' }, ({ path }) => ({
      contents: `module.exports = require('${path}');`,
    }));
    bundler.onLoad({ filter: /\.js$/ }, ({ path }) => {
      if (!path.startsWith(COMPILED)) return undefined;
      return {
        contents: readFileSync(path, 'utf8').replaceAll('import.meta.url', JSON.stringify(pathToFileURL(path))),
      };
    });
  },
};

/** Bundles the compiled programs, and returns the Node.js option with which processes start from the bundles. */
export async function buildBundles() {
  rmSync(FOLDER, { recursive: true, force: true });
  mkdirSync(FOLDER);
  const launchers = LAUNCHERS.map((name) => {
    const path = join(root, 'bin', name);
    const [, module] = /launch\('(.+)'\)/.exec(readFileSync(path, 'utf8'));
    return bundle(path, name, `import { main } from './${module}'; await main(process.argv.slice(2));`);
  });
  const test_server = bundle(join(COMPILED, TEST_SERVER), 'temporary', `import './${TEST_SERVER}';`);
  const index = Object.fromEntries(await Promise.all([...launchers, test_server]));
  writeFileSync(join(FOLDER, 'index.json'), JSON.stringify(index));
  return `--require ${JSON.stringify(join(root, 'scripts', 'test', 'start_from_bundle.cjs'))}`;
}

async function bundle(program, name, contents) {
  const outfile = join(FOLDER, `${name}.js`);
  await build({
    stdin: { contents, resolveDir: COMPILED },
    outfile,
    bundle: true,
    platform: 'node',
    format: 'esm',
    ignoreAnnotations: true,
    minifyWhitespace: true,
    lineLimit: 200,
    legalComments: 'none',
    banner: { js: "(async function (require) { 'use strict';" },
    footer: { js: '})' },
    plugins: [AS_SCRIPT],
    logLevel: 'error',
  });
  return [program, outfile];
}
