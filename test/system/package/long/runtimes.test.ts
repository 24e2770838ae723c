// Runs the packed SDK on Node.js 22, 24 and 26, Bun and Deno, and clusters on those versions of Node.js.
import { once } from 'node:events';
import { copyFileSync, mkdtempSync, readFileSync, realpathSync, rmSync } from 'node:fs';
import { type AddressInfo, connect } from 'node:net';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { pipeline } from 'node:stream';
import { createServer } from 'node:tls';
import test, { type ExecutionContext } from 'ava';
import { freePorts } from '../../../../harness/free_ports.js';
import { ServeCluster } from '../../../../harness/serve_cluster.js';
import { makeCertificates } from '../../../support/certificates.js';
import { Run } from '../../../support/processes.js';
import { newProject, npm, packInto, testWith, tool } from '../project.js';
import type { Settings } from '../sdk_program.js';

const tarball_folder = mkdtempSync(join(tmpdir(), 'phxqueue-runtimes-'));
test.after.always(() => rmSync(tarball_folder, { recursive: true }));
let packing: Promise<string> | undefined;

/** Starts a proxy that adds TLS to a node's API. */
async function tlsProxy(t: ExecutionContext, folder: string, target: string): Promise<{ tls_url: string; ca: string }> {
  const { ca_file, gateway } = await makeCertificates(folder);
  const identity = { cert: readFileSync(gateway.cert_file), key: readFileSync(gateway.key_file) };
  const server = createServer(identity, (socket) => {
    pipeline(socket, connect(Number(new URL(target).port), '127.0.0.1'), socket, () => undefined);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => void server.close());
  return { tls_url: `https://127.0.0.1:${(server.address() as AddressInfo).port}`, ca: readFileSync(ca_file, 'utf8') };
}

/** Runs sdk_program.ts with `command` on each transport, against a cluster that finds `node` on `PATH`. */
async function checkSdk(t: ExecutionContext, cwd: string, command: string[], PATH: string): Promise<ServeCluster> {
  packing ??= packInto(tarball_folder, 'client');
  await npm(cwd, 'install', '--no-audit', await packing);
  copyFileSync(new URL('../sdk_program.js', import.meta.url), join(cwd, 'program.js'));
  const cluster = await ServeCluster.start({ nodes: 3, env: { PATH } });
  t.teardown(() => cluster.close());
  const proxy = await tlsProxy(t, cwd, cluster.url);
  const [dead_port] = await freePorts(1);
  const [runtime = '', ...flags] = command;
  for (const transport of ['http', 'stream'] as const) {
    const settings: Settings = { urls: cluster.urls, dead_url: `http://127.0.0.1:${dead_port}`, transport, ...proxy };
    const env = { DENO_NO_UPDATE_CHECK: '1', DO_NOT_TRACK: '1' };
    const program = new Run(runtime, [...flags, 'program.js', JSON.stringify(settings)], { cwd, env, input: null });
    t.teardown(() => void program.child.kill('SIGKILL'));
    await program.prints('\n');
    const node = cluster.node(cluster.urls.indexOf(program.stdout.trim()));
    await node.kill();
    program.child.stdin.end();
    await program.succeeded();
    t.is(program.stdout + program.stderr, `${node.url}\ndone\n`, transport);
    await node.start().ready();
  }
  return cluster;
}

const PATH = process.env['PATH'] ?? '';

for (const major of [22, 24, 26]) {
  testWith(['micromamba'], `a cluster and the SDK survive the loss of a node on Node.js ${major}`, async (t) => {
    const project = newProject(t, `node${major}`);
    const programs = join(await tool(`node${major}`), 'bin');
    const node = join(programs, 'node');
    t.regex((await new Run(node, ['--version']).succeeded()).stdout, new RegExp(`^v${major}\\.`));
    const cluster = await checkSdk(t, project, [node], programs + delimiter + PATH);
    for (const { pid, output } of cluster.nodes) {
      t.is(realpathSync(`/proc/${pid}/exe`), realpathSync(node));
      // A warning of Node.js or V8 is not JSON.
      t.deepEqual(
        output.filter((line) => !line.startsWith('{')),
        [],
      );
    }
  });
}

testWith([], 'the SDK survives the loss of a node on Bun', async (t) => {
  const project = newProject(t, 'bun');
  await checkSdk(t, project, [join(await tool('bun'), 'node_modules/@oven/bun-linux-x64/bin/bun')], PATH);
});

testWith([], 'the SDK survives the loss of a node on Deno', async (t) => {
  const project = newProject(t, 'deno');
  const deno = join(await tool('deno'), 'node_modules/@deno/linux-x64-glibc/deno');
  await checkSdk(t, project, [deno, 'run', '--no-prompt', '--allow-net', '--allow-env', '--allow-sys'], PATH);
});
