// `npm run release -- VERSION`: sets the version, and builds every artefact into release/VERSION.
// See docs/internals/releasing.md.
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { fail, flagsOf, output } from './pack/packing.mjs';
import { readArguments } from './release/arguments.mjs';
import { artefactsIn, verifyChecksums } from './release/artefacts.mjs';
import { goModuleAdvice, goModuleEdits } from './release/go_module.mjs';
import { checkPublishers, publish } from './release/publish.mjs';
import { versionEdits } from './release/version.mjs';

process.chdir(fileURLToPath(new URL('..', import.meta.url)));
const { version, publishes, destinations } = readArguments();
const { image, repository } = destinations;
const folder = resolve('release', version);
/** Names the sources of the folder. It is written last, so it exists only after a complete build. */
const stamp_file = join(folder, 'built_from');

const edits = versionEdits(version);
if (publishes && edits.length > 0) {
  fail(`${edits[0].path} has another version; run "npm run release -- ${version}", and commit its changes`);
}
const go_edits = goModuleEdits(version, destinations['go-module']);
if (publishes && go_edits.length > 0) fail('the Go module has another path; set it without --publish, and commit it');
for (const { path, text } of go_edits) {
  writeFileSync(path, text);
  console.error(`Set the Go module's path in ${path}`);
}
for (const { path, text } of edits) {
  writeFileSync(path, text);
  console.error(`Set the version in ${path}`);
}

const commit = output('git', ['status', '--porcelain']) === '' ? output('git', ['rev-parse', 'HEAD']).trim() : null;
if (publishes && commit === null) fail('the checkout has uncommitted changes; commit them before you publish');
if (publishes) checkPublishers(destinations);

// A second build may give other bytes than those that a registry already has.
const stamp = `${JSON.stringify({ commit, image, repository })}\n`;
if (commit === null || !existsSync(stamp_file) || readFileSync(stamp_file, 'utf8') !== stamp) build();
verifyChecksums(folder, version);
if (publishes) publish({ version, commit, files: artefactsIn(folder, version) }, destinations);
console.error(goModuleAdvice(version));
console.log(folder);

function build() {
  // The compiler leaves the output of deleted sources behind, and the package would include it.
  for (const path of [folder, 'dist/built_from', 'dist/src']) rmSync(path, { recursive: true, force: true });
  output(process.execPath, ['scripts/prepare.mjs'], { stdio: ['ignore', process.stderr, process.stderr] });
  output(process.execPath, [
    'scripts/pack/release.mjs',
    '--pack-destination',
    folder,
    ...flagsOf({ image, repository }),
  ]);
  writeFileSync(stamp_file, stamp);
}
