// `npm test` preloads this file into every Node.js process that a test starts. A program that has a bundle (see
// bundles.mjs) then runs from it, with cached compiled code, instead of loading hundreds of modules.
const Module = require('node:module');
const { setFlagsFromString } = require('node:v8');
const { bundleOf, run } = require('./bundle_cache.cjs');
const { preloadInTestServers } = require('./test_servers.cjs');

const is_pool_worker = process.argv[1] === require.resolve('./worker.mjs');
// Node.js has cached code for its own modules, which V8 refuses once an option has changed. A server starts with options.
if (is_pool_worker || (bundleOf(process.argv[1]) !== undefined && process.execArgv.length === 0)) {
  for (const name of [
    'crypto',
    'dgram',
    'dns',
    'fs/promises',
    'net',
    'os',
    'stream/promises',
    'timers/promises',
    'tls',
  ])
    require(`node:${name}`);
}
if (!(is_pool_worker && process.argv.includes('--v8-defaults'))) optimizeLate();
// The guides' examples and the Python client call `startServer` in a program that they pass to `--eval`.
if (is_pool_worker || process.execArgv.some((text) => text.includes('startServer'))) preloadInTestServers(__filename);

const { runMain } = Module;
Module.runMain = (program = process.argv[1]) => {
  const bundle = bundleOf(program);
  if (bundle === undefined || process.argv[2] === 'consumer') return runMain(program);
  const preloads = `${process.execArgv.join(' ')} ${process.env.NODE_OPTIONS}`.match(/--(?:import|require)\b/g);
  if (preloads?.length === 1) return run(bundle);
  // A test's own preloaded code may observe or patch the modules. Node.js runs `--import` only before an entry point.
  return runMain(process.env.TEST_PRELOAD_ALLOWS_BUNDLE === '1' ? require.resolve('./run_bundle.cjs') : program);
};

/** Most processes of the tests end before they regain the time of V8's optimizing compiler, except in hot loops. */
function optimizeLate() {
  // Optimizing undici's WebAssembly parser takes about as long as all the rest of a command.
  setFlagsFromString('--liftoff-only');
  // Other versions of V8 lack these options.
  if (!process.versions.v8.startsWith('11.')) return;
  // The default is 3 ticks.
  setFlagsFromString('--ticks-before-optimization=20 --max-bytecode-size-for-early-opt=0');
}
