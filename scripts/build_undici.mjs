// Builds the form of undici's pool that bundlers get for the import `#undici`. Node.js itself loads the package.
// undici is CommonJS, and its `require` calls fail in an ES module bundle unless the application defines `require`.
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

const { resolve } = createRequire(import.meta.url);

/** Writes dist/src/undici.js. */
export async function buildUndici() {
  const license = readFileSync(resolve('undici/LICENSE'), 'utf8');
  await build({
    entryPoints: [resolve('undici/lib/dispatcher/pool.js')],
    outfile: fileURLToPath(new URL('../dist/src/undici.js', import.meta.url)),
    bundle: true,
    platform: 'node',
    format: 'esm',
    target: 'node20',
    // Without white space the file has no comments, which would name paths of the machine that built it.
    minifyWhitespace: true,
    minifyIdentifiers: true,
    banner: { js: `/*! undici\n${license}*/\nconst require = (name) => process.getBuiltinModule(name);` },
    logLevel: 'error',
  });
}
