// Bundles the compiled modules of `phxqueue serve`, which otherwise spends most of its start on loading them. Packages
// stay outside, so that users can audit and override them. bin/serve_bundle.mjs decides whether a node uses the result.
import { mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { basename, dirname, join, relative, sep } from 'node:path';
import { fileURLToPath } from 'node:url';
import { crc32 } from 'node:zlib';
import { build } from 'esbuild';
import { ENTRY, MANIFEST, ROOT } from '../../bin/serve_bundle.mjs';

const FOLDER = dirname(fileURLToPath(MANIFEST));
const COMPILED = join(ROOT, 'dist', 'src', 'ts');
/** The dynamic imports that a node never reaches: the other commands, and the producer for pubs. */
const UNREACHED = /\/(?:program|producer|client_config)\.js$/;

/** Writes dist/src/serve_bundle/ from the modules in dist/src/ts/. */
export async function buildServeBundle() {
  const sources = new Map();
  const { outputFiles } = await build({
    absWorkingDir: ROOT,
    entryPoints: [join(COMPILED, ENTRY)],
    outdir: FOLDER,
    entryNames: 'serve-[hash]',
    write: false,
    bundle: true,
    splitting: true,
    format: 'esm',
    platform: 'node',
    packages: 'external',
    external: ['#ws', '#undici'],
    // package.json says that the modules have no side effects, which holds only for the SDK.
    ignoreAnnotations: true,
    plugins: [ownModules(sources)],
    logLevel: 'error',
  });
  const files = new Map(outputFiles.map(({ path, text }) => [basename(path), asAscii(text)]));
  const main = [...files.keys()].find((name) => name.startsWith('serve-'));
  const modules = [...sources.keys()].sort();
  const checksum = modules.reduce((sum, path) => crc32(sources.get(path), sum), 0);
  files.set(basename(MANIFEST.pathname), JSON.stringify({ main, modules, checksum }));
  replaceFiles(files);
}

/** Returns a plugin that loads the modules, and records in `sources` the bytes that it has read. */
function ownModules(sources) {
  const setup = (bundler) => {
    bundler.onResolve({ filter: UNREACHED }, ({ path, kind, resolveDir }) =>
      kind === 'dynamic-import' ? { path: pathFrom(FOLDER, join(resolveDir, path)), external: true } : undefined,
    );
    bundler.onLoad({ filter: /\.js$/ }, ({ path }) => {
      const source = readFileSync(path);
      sources.set(pathFrom(ROOT, path), source);
      // A module finds the console, the addon and package.json from its original place.
      const url = `new URL(${JSON.stringify(pathFrom(FOLDER, path))}, import.meta.url).href`;
      return { contents: source.toString().replaceAll('import.meta.url', url) };
    });
  };
  return { name: 'own-modules', setup };
}

/**
 * esbuild leaves non-ASCII characters in comments and regular expressions. V8 keeps the source in memory, and a single one
 * of them would double its size.
 */
function asAscii(source) {
  return source.replace(/[\x80-\uffff]/g, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

/** A node may start during a build, so each file appears whole, and the manifest appears last. */
function replaceFiles(files) {
  mkdirSync(FOLDER, { recursive: true });
  const draft = join(FOLDER, 'draft');
  for (const [name, contents] of files) {
    writeFileSync(draft, contents);
    renameSync(draft, join(FOLDER, name));
  }
  for (const name of readdirSync(FOLDER)) if (!files.has(name)) rmSync(join(FOLDER, name));
}

function pathFrom(folder, path) {
  return relative(folder, path).replaceAll(sep, '/');
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await buildServeBundle();
