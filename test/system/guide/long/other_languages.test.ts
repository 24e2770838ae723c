/** Follows the guide "Other languages", and kills the servers of its programs from protoc. */
import { cpSync, readdirSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { range } from '../../../sdk/client/fixture.js';
import { Run, startCluster } from '../../../support/processes.js';
import { until } from '../../../support/waiting.js';
import { prepare } from '../../cluster/fixture.js';
import { newFolder, testWith, tool } from '../../package/project.js';
import { codeOf } from '../snippets.js';

const PAGE = 'docs/guide/other-languages.md';
const NEEDS = ['micromamba', 'pip', 'python3', 'curl'];
const LINES_PER_FAULT = 200;

/** Runs a shell script. Without `input`, its standard input stays open. */
type Shell = (script: string, input?: string) => Run;

async function newShell(t: ExecutionContext): Promise<Shell> {
  const cwd = newFolder(t, 'protoc');
  for (const folder of ['proto', 'examples']) cpSync(folder, join(cwd, folder), { recursive: true });
  const PATH = join(await tool('protoc'), 'bin') + delimiter + process.env['PATH'];
  const env = { PATH, PYTHONPATH: await tool('python_protobuf') };
  return (script, input) => {
    // With `exec`, the signal below reaches the last command.
    const run = new Run('sh', ['-ec', script.trim().replace(/.+$/, 'exec $&')], { cwd, env, input: input ?? null });
    t.teardown(() => run.child.kill('SIGKILL'));
    return run;
  };
}

function commandsOf(program: string): string {
  return codeOf(PAGE, 'sh').find((code) => code.includes(program)) ?? '';
}

/** Runs the guide's commands for a program on other addresses. The result is the worker, which keeps running. */
async function followGuide(t: ExecutionContext, shell: Shell, program: string, adapt: (code: string) => string) {
  const run = shell(adapt(commandsOf(program)));
  await run.prints('handled ada pays 20\n');
  t.is(run.stdout, codeOf(PAGE, 'text')[0] ?? '');
  return run;
}

/** Keeps the sender busy during each fault. A fault awaits its argument, which resolves once the worker has caught up. */
async function checkFaults(
  t: ExecutionContext,
  sender: Run,
  worker: Run,
  fault: (round: number, caughtUp: () => Promise<void>) => Promise<void>,
): Promise<void> {
  const all: string[] = [];
  for (const round of range(3)) {
    const lines = range(LINES_PER_FAULT).map((at) => `bob ${round}.${at}\n`);
    all.push(...lines);
    sender.child.stdin.write(lines.join(''));
    await worker.prints(`handled ${lines[0]}`);
    await fault(round, () => sender.prints(`${lines.at(-1)}`).then(() => worker.prints(`${lines.at(-1)}`)));
  }
  sender.child.stdin.end();
  await sender.succeeded();
  t.deepEqual(worker.stdout.match(/bob .*\n/g), all);
  for (const { stderr } of [sender, worker]) t.regex(stderr, /trying again/);
}

testWith(NEEDS, 'the program for serve handles each message once and in order while nodes are killed', async (t) => {
  const shell = await newShell(t);
  const cluster = await startCluster(t, { nodes: 3 });
  const urls = cluster.urls.join();
  const adapt = (code: string) => code.replace(/http:\S+7400(?= )/g, urls).replace(/http:\S+7400(?=\/)/, cluster.url);
  const worker = await followGuide(t, shell, 'serve_client.py', adapt);
  const send = (queue: string, input?: string) =>
    shell(`python3 examples/protobuf/serve_client.py send ${urls} ${queue}`, input);
  await checkFaults(t, send('payments'), worker, async (round, caughtUp) => {
    await cluster.node(round).kill();
    await caughtUp();
    await cluster.node(round).start().ready();
  });

  const refused = await send('missing', 'ada').ended();
  t.deepEqual([refused.status, refused.stdout], [1, '']);
  t.regex(refused.stderr, /^queue_not_found: /m);

  await fetch(`${cluster.url}/v1/queues/small`, { method: 'PUT', body: '{"max_bytes":1000}' });
  const filler = send('small', `ada ${'x'.repeat(400)}\n`.repeat(10));
  await until('the sender sees the full queue', () => filler.stderr.includes('queue_full'));
  const { sent } = JSON.parse(await (await fetch(`${cluster.url}/v1/queues/small`)).text());
  t.is(filler.stdout.match(/^sent /gm)?.length, sent);
});

testWith(
  NEEDS,
  'the program for the stores handles each item once and in order while masters are killed',
  async (t) => {
    const shell = await newShell(t);
    const { cluster } = await prepare(t, { consumers: 0, queues: 1, topic: { items_byte_size_limit: 20_000 } });
    await cluster.start();
    const stores = range(3)
      .map((at) => `127.0.0.1:${cluster.storeAddress(at).port}`)
      .join();
    const worker = await followGuide(t, shell, 'store_client.py', (code) => code.replace(/(?<=STORES=).*/, stores));
    const send = (input?: string) => shell(`python3 examples/protobuf/store_client.py send ${stores}`, input);
    let master = await cluster.master();
    await checkFaults(t, send(), worker, async (_round, caughtUp) => {
      await cluster.stores[master]?.kill();
      await caughtUp();
      cluster.stores[master]?.start();
      await cluster.ready();
      master = await cluster.master();
    });

    const refused = await send('x'.repeat(20_001)).ended();
    t.deepEqual([refused.status, refused.stdout], [1, '']);
    t.regex(refused.stderr, /refused with the return code 10108/);
  },
);

testWith([...NEEDS, 'c++'], 'protoc accepts every proto file, and the C++ classes for clients compile', async (t) => {
  const shell = await newShell(t);
  const files = readdirSync('proto', { recursive: true, encoding: 'utf8' }).filter((name) => name.endsWith('.proto'));
  const run = await shell(`
    protoc --proto_path=proto --cpp_out=. --java_out=. ${files.join(' ')}
    c++ -std=c++17 -fsyntax-only -isystem '${await tool('protoc')}/include' stream.pb.cc comm.pb.cc`).ended();
  t.is(run.status, 0, run.stderr);
});

// test/system/clients/openapi takes these programs through a failover.
testWith([...NEEDS, 'mvn'], 'the commands for Java build a sender and a worker', async (t) => {
  const shell = await newShell(t);
  const { url } = await startCluster(t, { nodes: 1 });
  const run = shell(commandsOf('mvn').replaceAll('http://127.0.0.1:7400', url));
  await run.prints('handled ada pays 20\n');
  t.regex(run.stdout, /(?:sent \S+\n){2}handled ada pays 10\nhandled ada pays 20\n$/);
});
