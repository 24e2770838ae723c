// A process of pool.mjs. It runs test files one after another with AVA's runner, and reports their events.
import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import { createRequire, Module, register } from 'node:module';
import { mock } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { inspect } from 'node:util';

// AVA does not export its runner. test/system/harness/pool.test.ts checks that the pinned version works here.
const { default: Runner } = await import(new URL('../lib/runner.js', import.meta.resolve('ava')));

const unhandled = new Map();
const umask = process.umask();
const undoMocks = trackMocks();
let runs = 0;

// The programs that a test forks would inherit the pool's options for V8.
process.execArgv = [];

process.on('unhandledRejection', (reason, promise) => unhandled.set(promise, reason));
process.on('rejectionHandled', (promise) => unhandled.delete(promise));
process.on('uncaughtException', crash);
process.on('disconnect', () => process.exit());
process.on('message', (job) => run(job).catch(crash));

async function run({ file, done_titles = [], until_ms }) {
  const cpu_before_ms = runs === 0 ? 0 : cpuMs();
  // An earlier file may have opened a data folder, which changes the umask of the whole process.
  process.umask(umask);
  const match = done_titles.map((title) => `!${title.replaceAll('*', '\\*')}`);
  const runner = new Runner({ file, match, projectDir: process.cwd() });
  let declared = 0;
  runner.on('stateChange', ({ type, title, duration, logs, skip, period, err }) => {
    if (type === 'declared-test') declared += 1;
    else process.send({ type, title, duration, logs, skip, period, text: err && describe(err) });
    if ((type === 'test-passed' || type === 'test-failed') && Date.now() >= until_ms) runner.interrupt();
  });
  runner.on('error', crash);
  const finished = runner.once('finish');
  globalThis[Symbol.for('ava')] = runner.chain;
  runs += 1;
  // Module hooks nearly double the time of loading the product, and the first file can do without them.
  if (runs === 1) replaceAva(runner.chain);
  if (runs === 2) register('./fresh_imports.mjs', import.meta.url);
  await import(`${pathToFileURL(file)}?run=${runs}`);
  await nextTurn();
  if (declared === 0) throw new Error('the file declares no tests');
  // Without this reference, the event loop runs empty if a test waits for nothing, and the runner then fails that test.
  process.channel.unref();
  await finished;
  process.send({ type: 'finished' });
  // As in a process of its own, a file ends only after all its servers, sockets and timers have ended.
  await nextTurn();
  await once(process, 'beforeExit');
  process.channel.ref();
  undoMocks();
  for (const reason of unhandled.values()) {
    process.send({ type: 'error', title: 'unhandled rejection', text: inspect(reason) });
  }
  process.send({ type: 'idle', rss_bytes: process.memoryUsage.rss(), cpu_ms: cpuMs() - cpu_before_ms });
}

/** Returns a function that undoes every `mock.method`. `mock.reset` alone keeps the first of two mocks of one method. */
function trackMocks() {
  const originals = [];
  const method = mock.method.bind(mock);
  mock.method = (object, name, ...rest) => {
    originals.push([object, name, Object.getOwnPropertyDescriptor(object, name)]);
    return method(object, name, ...rest);
  };
  return () => {
    mock.reset();
    for (const [object, name, descriptor] of originals.splice(0).reverse()) {
      if (descriptor === undefined) delete object[name];
      else Object.defineProperty(object, name, descriptor);
    }
  };
}

/** The CPU time of this process so far. On Linux, it includes the child processes that have ended. */
function cpuMs() {
  const { user, system } = process.cpuUsage();
  const stat = existsSync('/proc/self/stat') ? readFileSync('/proc/self/stat', 'utf8') : '';
  // These are the fields cutime and cstime, in ticks of 10 ms.
  const [child_user = 0, child_system = 0] = stat.split(') ').at(-1).split(' ').slice(13, 15).map(Number);
  return (user + system) / 1_000 + 10 * (child_user + child_system);
}

/** Replaces the CommonJS module whose export is the default export of `ava`. */
function replaceAva(exports) {
  const path = fileURLToPath(new URL('../lib/worker/main.cjs', import.meta.resolve('ava')));
  createRequire(import.meta.url).cache[path] = Object.assign(new Module(path), { exports, loaded: true });
}

function crash(error) {
  process.send({ type: 'error', title: 'uncaught exception', text: inspect(error) }, () => process.exit(1));
}

/** Formats an error that the runner has serialized. */
function describe({ type, message, formattedDetails, stack, originalError }) {
  if (type !== 'ava') return inspect(originalError);
  const details = formattedDetails.flatMap(({ label, formatted }) => [label, formatted]);
  return [message, ...details, stack].filter(Boolean).join('\n');
}
