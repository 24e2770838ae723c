// Builds the form of undici's pool that the SDK imports as `#undici`. The package itself does not do, for two reasons.
// Its `require` calls fail in an application's ES module bundle. And it uses the global timers, so every request hangs
// while an application's tests use fake ones.
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

const { resolve } = createRequire(import.meta.url);

/** These names hide the global ones from undici's code. */
const PRELUDE = `import * as node_timers from 'node:timers';
const require = (name) => process.getBuiltinModule(name);
const { setTimeout, clearTimeout, setImmediate, clearImmediate } = node_timers;
const queueMicrotask = (callback) => void Promise.resolve().then(callback);`;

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
    banner: { js: `/*! undici\n${license}*/\n${PRELUDE}` },
    logLevel: 'error',
  });
}
