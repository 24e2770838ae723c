/** Runs the compiled test files in its arguments with the pool of `npm test`, but without the build and the bundles. */
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';

const { runFiles } = await import(pathToFileURL('scripts/test/pool.mjs').href);
const files = process.argv.slice(2).map((file) => resolve(file));
const { passed, failures } = await runFiles(files, { env: process.env, silence_ms: 600_000 });
console.log(`${passed} tests passed`);
process.exitCode = passed > 0 && failures.length === 0 ? 0 : 1;
