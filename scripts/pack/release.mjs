// Packs every artefact of the checkout as it is built, and writes their checksums. `npm run release` runs this script.
import { copyFileSync, cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { artefactsIn, writeChecksums } from '../release/artefacts.mjs';
import { program } from '../release/programs.mjs';
import { draftFolder, fail, flagsOf, output, packFlags } from './packing.mjs';

const root = fileURLToPath(new URL('../..', import.meta.url));
/** The value of `image.repository` in the chart's values.yaml. */
const REPOSITORY = /(?<=^image:\n(?: .*\n)*? {2}repository: ).*/m;

const { destination, image, repository } = packFlags({ image: { type: 'string' }, repository: { type: 'string' } });
const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));

function packChart() {
  const draft = draftFolder();
  const chart = join(draft, 'phxqueue');
  cpSync(join(root, 'deploy', 'helm', 'phxqueue'), chart, { recursive: true });
  copyFileSync(join(root, 'LICENSE'), join(chart, 'LICENSE'));
  if (image !== undefined) {
    const values = readFileSync(join(chart, 'values.yaml'), 'utf8');
    if (!REPOSITORY.test(values)) fail("cannot find image.repository in the chart's values.yaml");
    writeFileSync(join(chart, 'values.yaml'), values.replace(REPOSITORY, image));
  }
  output(program('helm'), ['package', chart, '--destination', draft]);
  copyFileSync(join(draft, `phxqueue-${version}.tgz`), artefactsIn(destination, version).chart);
}

// The addons come last, so that a missing program shows before the longest step.
mkdirSync(destination, { recursive: true });
packChart();
output('pip', ['wheel', '--quiet', '--no-deps', '--wheel-dir', destination, './clients/python']);
for (const kind of ['client', 'prebuilt']) {
  output(process.execPath, [`scripts/pack/${kind}.mjs`, '--pack-destination', destination, ...flagsOf({ repository })]);
}
writeChecksums(destination, version);
console.log(destination);
