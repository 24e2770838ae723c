// The SDK shares a process with its application, so each case runs in a fresh one.
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import test from 'ava';
import { deploy } from '../../support/deployment.js';
import { LONG_PRODUCER_TIMEOUTS } from '../../support/waiting.js';

/** Runs an ES module in a new process and returns the JSON that it prints. */
async function run(source: string): Promise<unknown> {
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', source]);
  return JSON.parse(stdout);
}

function enqueueSource(global_config_path: string): string {
  return `
    const { Producer } = await import('phxqueue');
    const producer = new Producer(${JSON.stringify({ global_config_path, ...LONG_PRODUCER_TIMEOUTS })});
    const { cursor } = await producer.enqueue({ pub_id: 1, handle_id: 1, buffer: 'x' });
    await producer.close();`;
}

test('importing and using the SDK changes no global state', async (t) => {
  const { global_config_path } = await deploy(t);
  const [before, after] = (await run(`
    import protobuf from 'protobufjs/minimal.js';
    import { register, Registry } from 'prom-client';
    const { Long } = protobuf.util;
    const state = () => ({
      globals: Reflect.ownKeys(globalThis).map(String).sort(),
      roots: Object.keys(protobuf.roots),
      same_long: protobuf.util.Long === Long,
      metrics: register.getMetricsAsArray().length,
      listeners: process.eventNames().map((name) => String(name) + process.listenerCount(name)),
    });
    const before = state();
    (await import('phxqueue/metrics')).producerMetrics(new Registry());
    ${enqueueSource(global_config_path)}
    const after = state();
    console.log(JSON.stringify([before, after]));`)) as unknown[];
  t.deepEqual(after, before);
});

test("the application's fetch can send a content-length header after the import", async (t) => {
  const answer = await run(`
    import 'phxqueue';
    import { once } from 'node:events';
    import { createServer } from 'node:http';
    const server = createServer((request, response) => request.pipe(response)).listen(0, '127.0.0.1');
    await once(server, 'listening');
    const request = { method: 'POST', body: '"echo"', headers: { 'content-length': '6' } };
    console.log(await (await fetch('http://127.0.0.1:' + server.address().port, request)).text());
    server.close();
    server.closeAllConnections();`);
  t.is(answer, 'echo');
});

test("the application's generated protobuf types survive the import", async (t) => {
  const names = await run(`
    import protobuf from 'protobufjs/minimal.js';
    protobuf.roots.default = { google: { protobuf: { Timestamp: class {} } } };
    await import('phxqueue');
    console.log(JSON.stringify(Object.keys(protobuf.roots.default.google.protobuf)));`);
  t.deepEqual(names, ['Timestamp']);
});

test("64-bit fields stay exact when the application turns protobufjs's Long off", async (t) => {
  const decoded = await run(`
    import protobuf from 'protobufjs/minimal.js';
    protobuf.util.Long = null;
    protobuf.configure();
    const { decode, encode } = await import('./dist/src/ts/protocol/messages.js');
    const bytes = encode('QItem', { cursor_id: 2n ** 64n - 2n, meta: { uin: 2n ** 53n + 1n } });
    const { cursor_id, atime, meta } = decode('QItem', bytes);
    console.log(JSON.stringify([cursor_id, meta.uin, atime].map(String)));`);
  t.deepEqual(decoded, ['18446744073709551614', '9007199254740993', '0']);
});
