// The lease thread in the processes and clusters of applications. The leases are short, so this file needs an idle machine.
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tls from 'node:tls';
import test, { type ExecutionContext } from 'ava';
import { build } from 'esbuild';
import { ServeCluster } from '../../../../../harness/serve_cluster.js';
import { newSecret } from '../../../../../src/ts/protocol/queues/keys.js';
import { open } from '../../../../sdk/client/fixture.js';
import { makeCertificates } from '../../../../support/certificates.js';
import { scratchFolder } from '../../../../support/folders.js';
import { sharedServer } from '../../../../support/node.js';
import { assertEnds, LEASE_MS, setUp } from '../fixture.js';

const url = await sharedServer();
const WORK = 'queue.work(handle)';
const EVAL = ['--input-type=module', '--eval'];
const PERMISSION = process.allowedNodeEnvironmentFlags.has('--permission')
  ? '--permission'
  : '--experimental-permission';
const NETWORK = ['--allow-net'].filter((flag) => process.allowedNodeEnvironmentFlags.has(flag));

async function begin(t: ExecutionContext) {
  const tools = await setUp(t, await open(t, url), url);
  await tools.queue.send('block');
  return tools;
}

test.serial("the thread uses the client's API key and private certificate authority", async (t) => {
  const [apiKey, { node, ca_file }] = [newSecret(), await makeCertificates(scratchFolder(t))];
  const args = ['--tls-cert', node.cert_file, '--tls-key', node.key_file];
  const cluster = await ServeCluster.start({ args, env: { PHXQUEUE_ADMIN_KEY: apiKey } });
  t.teardown(() => cluster.close());
  const secure = cluster.url.replace('http:', 'https:');
  const client = await open(t, secure, { apiKey, tls: { ca: readFileSync(ca_file) } });
  const { queue, start, outlast, finish } = await setUp(t, client, secure);
  await queue.send('block');
  const worker = start(WORK, `{ apiKey: '${apiKey}', tls: { ca: readFileSync(${JSON.stringify(ca_file)}) } }`);
  await outlast(worker);
  await finish(worker, 1);
});

const testWithDefaultCa = 'setDefaultCACertificates' in tls ? test.serial : test.serial.skip;
testWithDefaultCa('the thread trusts the default certificate authorities of the main thread', async (t) => {
  const { node, ca_file } = await makeCertificates(scratchFolder(t));
  const cluster = await ServeCluster.start({ args: ['--tls-cert', node.cert_file, '--tls-key', node.key_file] });
  t.teardown(() => cluster.close());
  const [secure, ca] = [cluster.url.replace('http:', 'https:'), readFileSync(ca_file, 'utf8')];
  const tools = await setUp(t, await open(t, secure, { tls: { ca } }), secure);
  await tools.queue.send('block');
  const trust = `process.getBuiltinModule('node:tls').setDefaultCACertificates([${JSON.stringify(ca)}]);`;
  const worker = tools.node([...EVAL, trust + tools.source(WORK)]);
  await tools.outlast(worker);
  await tools.finish(worker, 1);
});

for (const signal of ['SIGKILL', 'SIGSTOP'] as const) {
  test.serial(`the thread keeps a lease through a failover, after ${signal} of its node`, async (t) => {
    const cluster = await ServeCluster.start({ nodes: 3 });
    t.teardown(() => cluster.close());
    const client = await open(t, cluster.urls.slice(1), { failoverMs: 5_000 });
    const { queue, start, outlast, finish } = await setUp(t, client, cluster.urls, {
      leaseMs: 3 * LEASE_MS,
      partitions: 4,
    });
    // The nodes share the partitions, so some of these leases get a new master.
    await queue.sendBatch([...'abcdefghijklmnop'].map((key) => ({ body: 'block', key })));
    const worker = start('queue.workBatch((all) => all.forEach(handle), { size: 16, waitMs: 60_000 })');
    await worker.prints('block 1');
    cluster.node(0).signal(signal);
    await outlast(worker);
    await cluster.node(0).kill();
    await finish(worker, 16);
  });
}

for (const [format, file] of [
  ['esm', 'worker.mjs'],
  ['cjs', 'worker.cjs'],
] as const) {
  test.serial(`the thread works in a minified bundle of the format ${format}`, async (t) => {
    const { folder, source, node, outlast, finish } = await begin(t);
    const [stdin, outfile] = [{ contents: source(WORK), resolveDir: process.cwd() }, join(folder, file)];
    await build({
      stdin,
      outfile,
      format,
      bundle: true,
      platform: 'node',
      minify: true,
      keepNames: true,
      target: 'es2020',
      logLevel: 'silent',
    });
    const worker = node([outfile]);
    await outlast(worker);
    await finish(worker, 1);
  });
}

test.serial('the thread works under fake timers and clocks', async (t) => {
  const { start, outlast, finish } = await begin(t);
  const worker = start(`process.getBuiltinModule('node:test').mock.timers.enable();
    globalThis.performance = { now: () => 0 };
    process.hrtime = Object.assign(() => [0, 0], { bigint: () => 0n });
    ${WORK}`);
  await outlast(worker);
  await finish(worker, 1);
});

test.serial('workers share one thread, which runs no preload and does not keep the process alive', async (t) => {
  const { folder, source, node, outlast, finish } = await begin(t);
  const preload = (name: string): string => {
    writeFileSync(join(folder, name), `require('node:fs').writeSync(1, '${name}\\n')`);
    return `--require=${join(folder, name)}`;
  };
  // A thread that held the process until its own idle limit would report its exit.
  const work = `process.on('worker', (thread) => {
      writeSync(1, 'thread\\n');
      thread.on('exit', () => writeSync(1, 'exit\\n'));
    });
    ${WORK}; ${WORK}`;
  const worker = node([preload('flag.cjs'), ...EVAL, source(work)], { NODE_OPTIONS: preload('variable.cjs') });
  await outlast(worker);
  await finish(worker, 1);
  t.is(worker.stdout, 'variable.cjs\nflag.cjs\nthread\nblock 1\n');
});

test.serial('the thread ends after its last worker, and a later worker gets a new one', async (t) => {
  const { start, outlast, finish } = await begin(t);
  const worker = start(`process.once('worker', (thread) => thread.on('exit', () => ${WORK})); ${WORK}.close()`);
  await outlast(worker);
  await finish(worker, 1);
});

for (const [cause, flags, work, options] of [
  ['with leaseThread: false', [], 'queue.work(handle, { leaseThread: false })', '{}'],
  ['under the permission model', [PERMISSION, '--allow-fs-read=*', ...NETWORK], WORK, '{}'],
  ['on another runtime', [], `process.versions.bun = '1'; ${WORK}`, '{}'],
  ['with its own check of certificates', [], WORK, '{ tls: { checkServerIdentity() {} } }'],
] as const) {
  test.serial(`a worker ${cause} loses the lease of a block, and continues`, async (t) => {
    const { queue, source, node, unblock } = await begin(t);
    const worker = node([...flags, ...EVAL, source(work, options)]);
    await worker.prints('block 1');
    await assertEnds(t, queue, 0, 1);
    unblock();
    await queue.send('next');
    await worker.prints('next 1');
    worker.child.stdin.end();
    t.notRegex((await worker.succeeded()).stderr, /thread/);
  });
}
