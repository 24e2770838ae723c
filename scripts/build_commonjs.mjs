// Builds the package's entry points for loaders that cannot require an ES module, such as Jest's. Node.js and bundlers
// get the ES modules. All entry points share one bundle, so that they share their classes.
import { readFileSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

const root = fileURLToPath(new URL('..', import.meta.url));
const OUTPUT = join(root, 'dist', 'src', 'commonjs');

/** Gives each module the URL of its own file, from which it finds child programs and the addon. */
const moduleUrls = {
  name: 'module-urls',
  setup({ onLoad }) {
    onLoad({ filter: /\.js$/ }, ({ path }) => {
      const file = `require('node:path').join(__dirname, ${JSON.stringify(relative(OUTPUT, path))})`;
      const url = `require('node:url').pathToFileURL(${file}).href`;
      return { contents: readFileSync(path, 'utf8').replaceAll('import.meta.url', url) };
    });
  },
};

/** Writes dist/src/commonjs/ from the compiled code. */
export async function buildCommonJs() {
  const manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
  const entries = Object.entries(manifest.exports).filter(([, files]) => files.require);
  // An entry point runs its modules only when it is required.
  const loaders = entries.map(([name, files]) => `exports['${name}'] = () => require('${files.default}');`);
  await build({
    stdin: { contents: loaders.join('\n'), resolveDir: root },
    absWorkingDir: root,
    outfile: join(OUTPUT, 'bundle.cjs'),
    bundle: true,
    platform: 'node',
    format: 'cjs',
    target: 'node20',
    supported: { 'dynamic-import': false },
    external: Object.keys({ ...manifest.dependencies, ...manifest.peerDependencies }),
    plugins: [moduleUrls],
    logLevel: 'error',
  });
  for (const [name, files] of entries) {
    writeFileSync(join(root, files.require), `module.exports = require('./bundle.cjs')['${name}']();\n`);
  }
}
