// Loads the package by name in each way that applications do. Every case runs in a process of its own.
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import test from 'ava';
import { build } from 'esbuild';
import { proxy } from '../../../sdk/client/fake_server.js';
import { newName } from '../../../sdk/client/fixture.js';
import { sharedServer } from '../../../support/node.js';
import { TEST_TIMEOUT_MS } from '../../../support/waiting.js';

const url = await sharedServer();
const folder = mkdtempSync(join(tmpdir(), 'phxqueue-bundles-'));
test.after.always(() => rmSync(folder, { recursive: true }));

/** Returns all that a process prints, so that a warning fails the test too. */
async function node(...args: string[]): Promise<string> {
  const { stdout, stderr } = await promisify(execFile)(process.execPath, args, { timeout: TEST_TIMEOUT_MS });
  return (stdout + stderr).trim();
}

/** A program that prints "hello" after a round trip, and ends without closing its client. */
function program(then = ''): string {
  return `connect('${url}', { timeoutMs: 0 }).then(async (client) => {
    const queue = await client.createQueue('${newName()}');
    await queue.send('hello');
    const worker = queue.work(({ body }) => { console.log(body); worker.close().then(() => { ${then} }); });
  });`;
}

for (const entry of ['phxqueue', 'phxqueue/client']) {
  test.serial(`${entry} works with require`, async (t) => {
    t.is(await node('--eval', `const { connect } = require('${entry}'); ${program()}`), 'hello');
  });

  for (const [format, extension] of [
    ['esm', 'mjs'],
    ['cjs', 'cjs'],
  ] as const) {
    test.serial(`${entry} works in an esbuild bundle of the format ${format}, which holds the SDK alone`, async (t) => {
      const outfile = join(folder, `${newName()}.${extension}`);
      const stdin = { contents: `import { connect } from '${entry}'; ${program()}`, resolveDir: process.cwd() };
      const options = { bundle: true, platform: 'node', metafile: true, logLevel: 'silent' } as const;
      const { metafile } = await build({ stdin, outfile, format, ...options });
      t.is(await node(outfile), 'hello');
      const inputs = Object.values(metafile.outputs).flatMap((output) => Object.keys(output.inputs));
      const expected = /^(?:<stdin>|dist\/src\/undici\.js|dist\/src\/ts\/(?:sdk\/|common\/|\w+\.js))/;
      t.deepEqual(
        inputs.filter((path) => !expected.test(path)),
        [],
      );
    });
  }
}

test.serial('a loader that knows only CommonJS gets every entry point, and they share their classes', async (t) => {
  const source = `const { connect, PhxQueueError } = require('phxqueue');
    require('phxqueue/metrics');
    require('phxqueue/postgres');
    require('phxqueue/opentelemetry').instrument();
    console.log(PhxQueueError === require('phxqueue/client').PhxQueueError, require('phxqueue').queue_events.send.active);
    require('phxqueue/testing').startServer().then(({ stop }) => stop()).then(() => { ${program()} });`;
  t.is(await node('--no-experimental-require-module', '--eval', source), 'true true\nhello');
});

test.serial('require and import give the same module where Node.js can require one', async (t) => {
  const source = `import('phxqueue/client').then(({ connect }) => console.log(connect === require('phxqueue').connect))`;
  t.is(await node('--eval', source), 'true');
});

test.serial('sends, retries and workers run while the global timers and clocks are fake', async (t) => {
  let posts = 0;
  const flaky = await proxy(t, url, ({ method }, forward) =>
    method === 'POST' && posts++ % 2 === 0 ? 'reset' : forward(),
  );
  const source = `const { connect } = require('phxqueue/client');
    const fake = () => { throw new Error('the SDK has used a fake timer or clock'); };
    for (const name of ['setTimeout', 'setInterval', 'setImmediate', 'queueMicrotask']) globalThis[name] = fake;
    globalThis.performance = { now: fake };
    ${program('client.close({ timeoutMs: 60_000 })').replace(`'${url}', {`, `'${flaky.url}', { logger: { warn() {}, info() {} },`)}`;
  t.is(await node('--eval', source), 'hello');
});

test.serial('import loads no server code and no addon, and using the SDK changes nothing global', async (t) => {
  const source = `
    import { Session } from 'node:inspector';
    import http from 'node:http';
    const state = () => JSON.stringify([
      Reflect.ownKeys(globalThis).map(String),
      process.eventNames().map((name) => String(name) + process.listenerCount(name)),
      process.report.getReport().sharedObjects.filter((path) => path.endsWith('.node')),
      Object.keys(http.globalAgent.freeSockets),
    ]);
    console.log('start');
    // Node.js has an exit listener of its own while it evaluates this module.
    setImmediate(async () => {
      const before = state();
      const { connect } = await import('phxqueue');
      ${program(`
      console.log(before); console.log(state());
      const session = new Session();
      session.connect();
      session.on('Debugger.scriptParsed', ({ params }) => console.log(params.url));
      session.post('Debugger.enable');`)}
    });`;
  const [, body, before, after, ...scripts] = (await node('--input-type=module', '--eval', source)).split('\n');
  t.is(body, 'hello');
  t.deepEqual(JSON.parse(after ?? ''), JSON.parse(before ?? ''));
  t.true(scripts.some((path) => path.endsWith('/sdk/working/worker.js')));
  // The package also exports the diagnostics channels of the servers, which are only names.
  const server =
    /src\/ts\/(?:store|paxos|lock|scheduler|wal|replica|gateway|serve|cli|ops|rpc\/server|common\/addon)\/(?!events\.js)/;
  t.deepEqual(
    scripts.filter((path) => server.test(path) || /fastify|pino|opentelemetry|\/native\//.test(path)),
    [],
  );
});
