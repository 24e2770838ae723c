/** Packs a release, installs its server, and runs that on one of its addons. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { ServeCluster } from '../../../harness/serve_cluster.js';
import { connect } from '../../../src/ts/client.js';
import { RELEASE } from '../../../src/ts/common/copies.js';
import { assertEventually, TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { newFolder, npm, packInto, runReadmeProgram } from './project.js';

/** The programs with which the pack script installs its toolchain. */
export const INSTALLERS = ['micromamba', 'pip'];

const project = mkdtempSync(join(tmpdir(), 'phxqueue-prebuilt-'));
test.after.always(() => rmSync(project, { recursive: true }));
/** The folder of the package, once `install` has resolved. */
export const installed = join(project, 'node_modules', 'phxqueue');
/** The folder of the release's files, once `install` has resolved. */
export const artefacts = join(project, 'artefacts');
let installing: Promise<void> | undefined;

/** Packs the release and installs its server on the first call. */
export function install(): Promise<void> {
  installing ??= packInto(artefacts, 'release').then(async () => {
    const tarball = join(artefacts, `phxqueue-${RELEASE}.tgz`);
    writeFileSync(join(project, 'package.json'), '{ "private": true }');
    await npm(project, 'install', '--no-audit', '--ignore-scripts', tarball);
  });
  return installing;
}

/**
 * Runs the installed server with a PATH that has only `node`, which is the command that `prepare` returns. The server
 * must map the platform's addon, and keep its messages through a kill. The portable engine must then read them on
 * this machine's own Node.js.
 */
export async function checkAddon(
  t: ExecutionContext,
  platform: string,
  prepare: () => Promise<string[]>,
): Promise<void> {
  const PATH = newFolder(t, `path-${platform}`);
  await install();
  const command = await prepare();
  const cluster = await ServeCluster.start({ nodes: 0, env: { PATH } });
  t.teardown(() => cluster.close());
  const node = await cluster.newNode();
  node.program = join(installed, 'bin', 'phxqueue');
  const restart = async (words: string[], ...flags: string[]): Promise<void> => {
    await node.kill();
    writeFileSync(join(PATH, 'node'), `#!/bin/sh\nexec '${words.join("' '")}' "$@"\n`, { mode: 0o755 });
    node.start(flags);
    // Under QEMU, a start can take longer than `ready` waits. The test's own time limit ends this loop.
    while (node.running && node.output.length === 0) await delay(100);
    await node.ready();
  };
  await restart(command);
  t.true(readFileSync(`/proc/${node.pid}/maps`, 'utf8').includes(`/phxqueue-wal.${platform}.node`));
  // Under QEMU, a node that has just started may answer too late for the status to include it.
  const reportedEngine = async (): Promise<string | undefined> => {
    const status = await (await fetch(`${node.url}/v1/cluster`)).text();
    return /"engine":"(\w+)"/.exec(status)?.[1];
  };
  await assertEventually(t, reportedEngine, 'native');

  const client = await connect(node.url, { timeoutMs: TEST_TIMEOUT_MS, failoverMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close({ timeoutMs: 0 }));
  const queue = await client.createQueue<string>('kept', { partitions: 1 });
  const bodies = Array.from({ length: 300 }, (_, at) => String(at).repeat(at));
  await Promise.all(bodies.map((body) => queue.send(body, { key: 'one' })));
  // This program has the default time limits, which a server under QEMU meets only once it has warmed up.
  await runReadmeProgram(t, project, node.url);
  for (const engine of ['native', 'portable']) {
    await restart(engine === 'native' ? command : [process.execPath], '--engine', engine);
    const stored = [];
    for await (const { body } of queue.peek()) stored.push(body);
    t.deepEqual(stored, bodies, engine);
  }
}
