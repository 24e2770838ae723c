// Bundles the programs that the tests start most often. See start_from_bundle.cjs.
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { isBuiltin } from 'node:module';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { build } from 'esbuild';
import { pathsIn } from './parts.mjs';

const root = fileURLToPath(new URL('../..', import.meta.url));
const COMPILED = join(root, 'dist', 'src', 'ts');
const FOLDER = join(root, 'dist', 'test_bundles');
/** Holds the `inputStamp` of the bundles. It is written last. */
const STAMP = join(FOLDER, 'built_from');
const INPUT_FOLDERS = ['bin', 'dist/src', 'src/ts/protocol/generated'];
const INPUT_FILES = ['package.json', 'node_modules/.package-lock.json', 'scripts/test/bundles.mjs'];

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

/** Brings the bundles up to date, and returns the Node.js option with which processes start from them. */
export async function buildBundles() {
  const stamp = inputStamp();
  if (!existsSync(STAMP) || readFileSync(STAMP, 'utf8') !== stamp) {
    rmSync(FOLDER, { recursive: true, force: true });
    await writeBundles();
    writeFileSync(STAMP, stamp);
  }
  return `--require ${JSON.stringify(join(root, 'scripts', 'test', 'start_from_bundle.cjs'))}`;
}

async function writeBundles() {
  const programs = [
    ...LAUNCHERS.map(launcherOf),
    { name: 'temporary', path: join(COMPILED, TEST_SERVER), contents: `import './${TEST_SERVER}';` },
  ];
  // One build parses each module once, however many programs have it.
  await build({
    entryPoints: Object.fromEntries(programs.map(({ name }) => [name, `program:${name}`])),
    outdir: FOLDER,
    bundle: true,
    platform: 'node',
    format: 'esm',
    ignoreAnnotations: true,
    minifyWhitespace: true,
    lineLimit: 200,
    legalComments: 'none',
    banner: { js: "(async function (require) { 'use strict';" },
    footer: { js: '})' },
    plugins: [entriesOf(programs), AS_SCRIPT],
    logLevel: 'error',
  });
  const index = Object.fromEntries(programs.map(({ name, path }) => [path, join(FOLDER, `${name}.js`)]));
  writeFileSync(join(FOLDER, 'index.json'), JSON.stringify(index));
}

function launcherOf(name) {
  const path = join(root, 'bin', name);
  const [, module] = /launch\('(.+)'\)/.exec(readFileSync(path, 'utf8'));
  return { name, path, contents: `import { main } from './${module}'; await main(process.argv.slice(2));` };
}

/** Returns a plugin that supplies the module `program:NAME` of each program. */
function entriesOf(programs) {
  const setup = (bundler) => {
    bundler.onResolve({ filter: /^program:/ }, ({ path }) => ({ path, namespace: 'program' }));
    bundler.onLoad({ filter: /./, namespace: 'program' }, ({ path }) => ({
      contents: programs.find(({ name }) => path === `program:${name}`).contents,
      resolveDir: COMPILED,
    }));
  };
  return { name: 'programs', setup };
}

/** Hashes the modification times of all that the bundles are made from. */
function inputStamp() {
  const hash = createHash('sha256').update(root);
  const below = (folder) => pathsIn(join(root, folder)).map((path) => join(folder, path));
  for (const path of [...INPUT_FILES, ...INPUT_FOLDERS.flatMap(below)]) {
    hash.update(`${path} ${statSync(join(root, path), { throwIfNoEntry: false })?.mtimeMs}\n`);
  }
  return hash.digest('hex');
}
