// `npm test` preloads this file into every Node.js process that a test starts. A program that has a bundle (see
// bundles.mjs) then runs from it, with cached compiled code, instead of loading hundreds of modules.
const { existsSync, readFileSync, renameSync, writeFileSync } = require('node:fs');
const Module = require('node:module');
const { join } = require('node:path');

const { runMain } = Module;
Module.runMain = (program = process.argv[1]) => {
  const bundle = JSON.parse(readFileSync(join(__dirname, '../../dist/test_bundles/index.json'), 'utf8'))[program];
  if (bundle === undefined || needsModules()) runMain(program);
  else void compile(bundle).runInThisContext()(Module.createRequire(bundle));
};

/** A test's own preloaded code observes or patches the modules, and so do a consumer's handlers. */
function needsModules() {
  const preloads = `${process.execArgv.join(' ')} ${process.env.NODE_OPTIONS}`.match(/--(?:import|require)\b/g);
  return preloads?.length !== 1 || process.argv[2] === 'consumer';
}

function compile(filename) {
  const { Script } = require('node:vm');
  const { cachedDataVersionTag, setFlagsFromString } = require('node:v8');
  const source = readFileSync(filename).toString();
  // V8 accepts a cache only under the options with which it was written.
  const cache = `${filename}.${cachedDataVersionTag()}.cache`;
  if (existsSync(cache)) return new Script(source, { filename, cachedData: readFileSync(cache) });
  setFlagsFromString('--no-lazy');
  const script = new Script(source, { filename });
  setFlagsFromString('--lazy');
  const draft = `${cache}.${process.pid}`;
  writeFileSync(draft, script.createCachedData());
  renameSync(draft, cache);
  return script;
}
