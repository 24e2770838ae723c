/**
 * Checks the examples for the deployment from files. The tests extract the programs and JSON settings from the pages,
 * compile them with the documented tsconfig.json, and run them in an application folder against real stores.
 * test/lock_client/guide.test.ts runs the lock example.
 */
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import test, { type ExecutionContext } from 'ava';
import { config_events } from '../../src/ts/config/watch.js';
import { consumer_events } from '../../src/ts/consumer/events.js';
import { lock_events } from '../../src/ts/lock/events.js';
import { paxos_events } from '../../src/ts/paxos/events.js';
import { DeadLetters } from '../../src/ts/producer/dead_letter_client.js';
import { producer_events } from '../../src/ts/producer/events.js';
import { rpc_events } from '../../src/ts/rpc/events.js';
import { scheduler_events } from '../../src/ts/scheduler/events.js';
import { queue_events } from '../../src/ts/sdk/events.js';
import { store_events } from '../../src/ts/store/events.js';
import { LENIENT_PROPOSE_LIMITS, NO_LEADER_BALANCING, prepare } from '../cluster/fixture.js';
import { fullTest } from '../support/tiers.js';
import { TEST_TIMEOUT_MS } from '../support/waiting.js';

/** The consumer port in the examples. The tests replace it with the port of their own cluster's consumer. */
const EXAMPLE_PORT = 8003;
/** Long enough that a master keeps its lease on an overloaded machine. */
const LEASE_MS = 4_000;
const PAGES = [
  'docs/from-files/README.md',
  ...['producing', 'consuming', 'retries-and-dead-letters', 'locks', 'events'].map(
    (name) => `docs/from-files/${name}.md`,
  ),
];
const docs = PAGES.map((path) => readFileSync(path, 'utf8')).join('\n');

/** Returns the TypeScript examples by file name. The first line of each example is a comment with that name. */
function programs(): Map<string, string> {
  const blocks = [...docs.matchAll(/^```ts\n(.*?)^```/gms)].map(([, text = '']) => text);
  return new Map(
    blocks.map((text) => {
      const [, name] = /^\/\/ (\w+\.ts)\n/.exec(text) ?? [];
      if (name === undefined) throw new Error(`an example does not start with its file name:\n${text}`);
      return [name, text];
    }),
  );
}

/** Returns the only JSON example that has `key` at its top level. */
function settings(key: string): Record<string, unknown> {
  const blocks = [...docs.matchAll(/^```json\n(.*?)^```/gms)].map(([, text = '']) => JSON.parse(text));
  const found = blocks.filter((block) => key in block);
  if (found.length !== 1) throw new Error(`expected one JSON example with the key ${key}, found ${found.length}`);
  return found[0];
}

function readJson(path: string): Record<string, unknown> {
  return JSON.parse(readFileSync(path, 'utf8'));
}

/** A running example program, with its combined stdout and stderr. */
class Program {
  output = '';
  readonly child: ChildProcess;
  readonly #exited: Promise<unknown[]>;

  constructor(t: ExecutionContext, folder: string, args: readonly string[]) {
    this.child = spawn(process.execPath, args, { cwd: folder, stdio: ['ignore', 'pipe', 'pipe'] });
    this.#exited = once(this.child, 'close');
    for (const stream of [this.child.stdout, this.child.stderr]) {
      stream?.setEncoding('utf8').on('data', (text: string) => {
        this.output += text;
      });
    }
    t.teardown(() => this.child.kill('SIGKILL'));
  }

  async until(holds: () => boolean | Promise<boolean>): Promise<void> {
    const deadline_ms = performance.now() + TEST_TIMEOUT_MS;
    while (!(await holds())) {
      const is_over = performance.now() > deadline_ms || this.child.exitCode !== null;
      if (is_over)
        throw new Error(`the program exited or timed out before the condition held; its output:\n${this.output}`);
      await new Promise((done) => setTimeout(done, 20));
    }
  }

  async prints(...texts: readonly string[]): Promise<void> {
    await this.until(() => texts.every((text) => this.output.includes(text)));
  }

  async exitCode(): Promise<unknown> {
    const [code] = await this.#exited;
    return code;
  }

  async stop(): Promise<unknown> {
    this.child.kill('SIGTERM');
    return this.exitCode();
  }
}

/** Creates an application folder next to a cluster, compiles all examples in it, and returns its path. */
async function application(t: ExecutionContext, cluster_folder: string, port: number): Promise<string> {
  const folder = join(cluster_folder, 'shop');
  mkdirSync(join(folder, 'node_modules'), { recursive: true });
  symlinkSync(resolve('.'), join(folder, 'node_modules', 'phxqueue'));
  symlinkSync(join(cluster_folder, 'etc'), join(folder, 'etc'));
  writeFileSync(join(folder, 'package.json'), JSON.stringify({ type: 'module' }));
  const { compilerOptions } = settings('compilerOptions');
  const typeRoots = [resolve('node_modules/@types')];
  const tsconfig = { compilerOptions: { ...Object(compilerOptions), typeRoots } };
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify(tsconfig));
  for (const [name, text] of programs()) {
    writeFileSync(join(folder, name), text.replaceAll(`port: ${EXAMPLE_PORT}`, `port: ${port}`));
  }
  const compiler = resolve('node_modules/typescript/bin/tsc');
  const compiled = promisify(execFile)(process.execPath, [compiler], { cwd: folder });
  await t.notThrowsAsync(compiled.catch((error) => Promise.reject(new Error(error.stdout))));
  return folder;
}

test.serial('all examples compile, and the first producer and consumer print the documented output', async (t) => {
  const topic = { ...LENIENT_PROPOSE_LIMITS, ...NO_LEADER_BALANCING };
  const { cluster } = await prepare(t, { consumers: 1, lease_ms: LEASE_MS, topic });
  for (const store of cluster.stores) store.start();
  const folder = await application(t, cluster.folder, cluster.consumerIdentity(0).port);
  await cluster.ready();

  const producer = new Program(t, folder, ['producer.js']);
  t.is(await producer.exitCode(), 0, producer.output);
  t.regex(producer.output, /^store 1, queue \d+, cursor 1\n$/);
  const consumer = new Program(t, folder, ['consumer.js']);
  await consumer.prints('42: paid 3.50, attempt 1');
  t.is(await consumer.stop(), 0);
});

fullTest('all producer and consumer examples work against a cluster with the documented retry chain', async (t) => {
  const topic = { ...LENIENT_PROPOSE_LIMITS, ...NO_LEADER_BALANCING };
  const { cluster, producer } = await prepare(t, { consumers: 1, lease_ms: LEASE_MS, topic });
  const topic_path = join(cluster.folder, 'etc', 'topicconfig.conf');
  writeFileSync(topic_path, JSON.stringify({ ...readJson(topic_path), ...settings('queue_infos') }));
  for (const store of cluster.stores) store.start();
  await cluster.ready();
  const { port } = cluster.consumerIdentity(0);
  const folder = await application(t, cluster.folder, port);
  const run = (...args: readonly string[]): Program => new Program(t, folder, args);

  const first = run('producer.js');
  t.is(await first.exitCode(), 0, first.output);
  t.regex(first.output, /^store 1, queue \d, cursor 1\n$/);
  const careful = run('careful_producer.js');
  t.is(await careful.exitCode(), 0, careful.output);
  t.is(careful.output, 'enqueued\n');

  // The handler rejects these two items, so each becomes a dead letter after four attempts.
  for (const buffer of ['unpaid', 'broken']) await producer.enqueue({ pub_id: 1, handle_id: 7, buffer });
  const consumer = run('--import', './watch.js', 'consumer.js');
  await consumer.prints('42: paid 3.50, attempt 1', '42: paid 4.50, attempt 1', 'handler 7 returned OK');
  const dead_letters = new DeadLetters({ global_config_path: cluster.global_config_path });
  t.teardown(() => dead_letters.close());
  // Listing can fail during a change of master.
  await consumer.until(async () => (await dead_letters.list(1).catch(() => [])).length === 2);
  await consumer.prints('unpaid, attempt 4', 'broken, attempt 4', 'handler 7 returned ERROR');
  t.false(consumer.output.includes('attempt 5'));
  t.is(await consumer.stop(), 0);

  const dead = run('dead_letters.js');
  t.is(await dead.exitCode(), 0, dead.output);
  t.regex(dead.output, /^unpaid, 4 attempts: .+$/m);
  t.regex(dead.output, /^broken, 4 attempts: .+$/m);
  t.deepEqual(await dead_letters.list(1), []);

  const line = { pub_id: 1, handle_id: 7, uin: '9', client_id: '', consumer_group_id: 1, buffer_type: 0 };
  const buffer_base64 = Buffer.from('paid from a file').toString('base64');
  writeFileSync(join(folder, 'letters.jsonl'), `${JSON.stringify({ ...line, buffer_base64 })}\n`);
  const file = run('enqueue_file.js', 'letters.jsonl');
  t.is(await file.exitCode(), 0, file.output);
  const second_consumer = run('consumer.js');
  await second_consumer.prints('9: paid from a file', 'unpaid');
  t.is(await second_consumer.stop(), 0);

  const orders = run('orders.js');
  t.is(await orders.exitCode(), 0, orders.output);
  t.regex(orders.output, /^(queue \d\n){2}$/);
  const workers = run('workers.js');
  await workers.prints('Zoë orders 50 articles, trace a1b2', 'Zoë orders 0 articles, trace a1b2');
  t.is(await workers.stop(), 0);

  const server_path = join(cluster.folder, 'etc', 'consumer_server.0.conf');
  const server_conf = readJson(server_path);
  const consumer_section = { ...Object(server_conf['consumer']), ...Object(settings('consumer')['consumer']) };
  writeFileSync(server_path, JSON.stringify({ ...server_conf, consumer: consumer_section }));
  mkdirSync(join(folder, 'log'));
  const again = run('orders.js');
  t.is(await again.exitCode(), 0, again.output);
  const server = run(resolve('bin/consumer_main'), '-c', 'etc/consumer_server.0.conf');
  await server.prints('Zoë orders 50 articles, trace a1b2');
  t.is(await server.stop(), 0);
});

test('the pages on events and tracing list exactly the channels that exist', (t) => {
  const clients = [queue_events, producer_events, consumer_events, config_events];
  const servers = [store_events, lock_events, scheduler_events, paxos_events, rpc_events];
  const channels = [...clients, ...servers].flatMap((events) => Object.values(events).map(({ name }) => name));
  // A table row gives its first channel in full, and abbreviates the others as `…:event`.
  const pages = docs + readFileSync('docs/guide/tracing.md', 'utf8');
  const rows = [...pages.matchAll(/^\| (`phxqueue:(\w+):.+?) \|/gm)];
  const documented = rows.flatMap(([, names = '', component]) =>
    [...names.matchAll(/:(\w+)`/g)].map(([, event]) => `phxqueue:${component}:${event}`),
  );
  t.deepEqual(documented.sort(), channels.sort());
});
