// `npm run pack:client`: writes a tarball of phxqueue-client, the SDK without the server. It holds the same compiled
// files as phxqueue, at the same paths, but only those that the SDK imports.
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { isBuiltin } from 'node:module';
import { dirname, join, normalize } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';
import { buildCommonJs } from '../build/commonjs.mjs';
import { draftFolder, fail, pack, packFlags } from './packing.mjs';

const root = fileURLToPath(new URL('../..', import.meta.url));
/** Each entry point of the client, and the entry point of phxqueue that it copies. */
const ENTRIES = { '.': './client', './opentelemetry': './opentelemetry', './postgres': './postgres' };
/** An import or re-export in a declaration file. */
const IMPORT = /(?:^(?:import|export) [^;]*?from |\bimport\()['"]([^'"]+)['"]/gm;

const { destination, repository } = packFlags({ repository: { type: 'string' } });
const server = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
const exports = Object.fromEntries(Object.entries(ENTRIES).map(([name, source]) => [name, server.exports[source]]));
/** The paths to copy. */
const files = new Set(['LICENSE']);
/** The names of the packages that these files import. */
const packages = new Set();

function addPackage(specifier, importer) {
  if (isBuiltin(specifier)) return;
  const [name] = /^(?:@[^/]+\/)?[^/]+/.exec(specifier);
  if (!(name in { ...server.dependencies, ...server.peerDependencies })) {
    fail(`${importer} imports ${name}, which is not a dependency`);
  }
  packages.add(name);
}

async function addCode(entryPoints) {
  const options = { bundle: true, platform: 'node', format: 'esm', write: false, outdir: 'unused', metafile: true };
  const external = Object.keys({ ...server.dependencies, ...server.peerDependencies });
  const { metafile } = await build({ entryPoints, absWorkingDir: root, external, ...options });
  for (const [file, { imports }] of Object.entries(metafile.inputs)) {
    files.add(file);
    for (const { path } of imports.filter((each) => each.external)) addPackage(path, file);
  }
}

function addDeclarations(file) {
  if (files.has(file)) return;
  files.add(file);
  const code = readFileSync(join(root, file), 'utf8').replace(/\/\*[\s\S]*?\*\//g, '');
  for (const [, specifier] of code.matchAll(IMPORT)) {
    if (specifier.startsWith('.')) addDeclarations(join(dirname(file), specifier.replace(/\.js$/, '.d.ts')));
    else addPackage(specifier, file);
  }
}

await addCode(Object.values(exports).map((entry) => entry.default));
for (const { types } of Object.values(exports)) addDeclarations(normalize(types.default));

const pick = (record, isUsed) => Object.fromEntries(Object.entries(record).filter(isUsed));
const imported = (record) => pick(record, ([name]) => packages.has(name));
const { version, license, type, engines, sideEffects } = server;
const manifest = {
  name: 'phxqueue-client',
  description: 'The Node.js client of PhxQueue, a replicated message queue',
  ...{ version, license, type, engines, sideEffects },
  main: exports['.'].default,
  types: exports['.'].types.default,
  typesVersions: { '*': pick(server.typesVersions['*'], ([name]) => `./${name}` in exports) },
  exports: { ...exports, './package.json': './package.json' },
  imports: pick(server.imports, ([, file]) => files.has(normalize(file))),
  dependencies: imported(server.dependencies),
  peerDependencies: imported(server.peerDependencies),
  peerDependenciesMeta: imported(server.peerDependenciesMeta),
};

const draft = draftFolder();
for (const file of files) cpSync(join(root, file), join(draft, file));
cpSync(join(root, 'clients', 'node', 'README.md'), join(draft, 'README.md'));
writeFileSync(join(draft, 'package.json'), `${JSON.stringify(manifest, null, 2)}\n`);
await buildCommonJs(draft);
console.log(pack(draft, destination, repository));
