// Runs the bundles of bundles.mjs, and keeps V8's compiled code beside them.
const { existsSync, readFileSync, renameSync, writeFileSync } = require('node:fs');
const { createRequire } = require('node:module');
const { join } = require('node:path');
const { cachedDataVersionTag, setFlagsFromString } = require('node:v8');
const { Script } = require('node:vm');

const SERVER = /\/bin\/(?:(?:store|lock)_main|phxqueue (?:serve|gateway|store|lock))(?: |$)/;

/** Returns the path of a program's bundle, if it has one. */
function bundleOf(program) {
  return JSON.parse(readFileSync(join(__dirname, '../../dist/test_bundles/index.json'), 'utf8'))[program];
}

/** Whether this process is a store, a lock server, a gateway or a node. */
function isServer() {
  return SERVER.test(process.argv.join(' '));
}

/** Runs a bundle as the program of this process. */
function run(bundle) {
  void compile(bundle).runInThisContext()(createRequire(bundle));
}

/** A server's cache holds all functions. A command uses few, so its cache holds those that earlier commands called. */
function compile(filename) {
  const is_whole = isServer() || filename.endsWith('temporary.js');
  const source = asciiSource(filename);
  // V8 accepts a cache only under the options with which it was written.
  const cache = `${filename}.${is_whole ? 'whole' : 'used'}.${cachedDataVersionTag()}.cache`;
  const cachedData = existsSync(cache) ? readFileSync(cache) : undefined;
  const compiles_all = is_whole && cachedData === undefined;
  if (compiles_all) setFlagsFromString('--no-lazy');
  const script = new Script(source, { filename, cachedData });
  const save = () => {
    const data = script.createCachedData();
    if (data.length > (cachedData?.length ?? 0)) replace(cache, data);
  };
  if (compiles_all) {
    setFlagsFromString('--lazy');
    save();
  }
  // Saving takes time, so a sample of the commands does it.
  if (!is_whole && (cachedData === undefined || Math.random() < 0.2)) process.once('exit', save);
  return script;
}

/** A single other character would make Node.js decode the whole bundle, into two bytes per character. */
function asciiSource(filename) {
  const copy = `${filename}.ascii`;
  const escaped = (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  if (!existsSync(copy)) replace(copy, readFileSync(filename, 'utf8').replace(/[\x80-\uffff]/g, escaped));
  return readFileSync(copy).toString('latin1');
}

/** Other processes may be reading or writing the same file. */
function replace(path, data) {
  const draft = `${path}.${process.pid}`;
  writeFileSync(draft, data);
  renameSync(draft, path);
}

module.exports = { bundleOf, run };
