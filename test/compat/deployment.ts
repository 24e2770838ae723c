/**
 * A deployment on loopback in which each server can run from a different build. It uses only what operators use (bin/,
 * configuration files in the syntax of release 0.1.0, and the admin port), so it can run both that release and this
 * checkout.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdir, mkdtemp, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { delimiter, dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import type { ExecutionContext } from 'ava';
import { freePorts } from '../../harness/free_ports.js';
import { TEST_TIMEOUT_MS, until } from '../support/waiting.js';

/** Root folder of this checkout. */
export const CURRENT = fileURLToPath(new URL('../../..', import.meta.url));
/** Folder of the files that release 0.1.0 wrote. */
export const FIXTURES = join(CURRENT, 'test', 'fixtures', 'release_0_1_0');
export const HOST = '127.0.0.1';
export const TOPIC_ID = 1000;

const POLL_MS = 50;
const LOG_LINES_PRINTED = 25;

/** The kinds of server in a deployment. */
export type Kind = 'store' | 'lock' | 'scheduler' | 'consumer';
export type Engine = 'auto' | 'native' | 'portable';

/** The shape of a deployment. It always has three store replicas and three lock replicas. */
export interface Layout {
  readonly store_groups: number;
  readonly lock_groups: number;
  readonly schedulers: number;
  readonly consumers: number;
  readonly engine: Engine;
  /** Contents of topicconfig.conf. */
  readonly topic_config: object;
}

/** Exit status and output of a program. */
export interface Outcome {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** The keys of a replica's `/status` page that these tests read. */
export interface ReplicaStatus {
  readonly votes: boolean;
  readonly connected_peers: number;
  readonly delayed_items?: number;
  readonly feature_level?: number;
  readonly log: { readonly engine: string };
  readonly groups: readonly {
    readonly master: number | null;
    readonly applied_instance: number;
    readonly checkpoint_instance: number;
    readonly first_retained_instance: number;
  }[];
  readonly queues?: readonly {
    readonly queue: number;
    readonly last_cursor: number | null;
    readonly consumer_groups: readonly { readonly consumer_group: number; readonly replicated: number | null }[];
  }[];
}

/** The URL of a module with this source text. */
export function dataUrl(code: string): string {
  return `data:text/javascript;base64,${Buffer.from(code).toString('base64')}`;
}

/** Environment that makes a program run this module first. */
export function preload(code: string): object {
  return { NODE_OPTIONS: `${process.env['NODE_OPTIONS'] ?? ''} --import=${dataUrl(code)}` };
}

function launch(build: string, program: string, args: readonly string[], cwd: string, env: object): ChildProcess {
  // The launchers look for `node` in PATH.
  const PATH = `${dirname(process.execPath)}${delimiter}${process.env['PATH']}`;
  const options = { cwd, env: { ...process.env, ...env, PATH } };
  return spawn(join(build, 'bin', program), args, { stdio: ['ignore', 'pipe', 'pipe'], ...options });
}

/** Runs a program from a build's bin/ to its end. */
export async function runProgram(
  build: string,
  program: string,
  args: readonly string[],
  cwd: string,
  env: object = {},
): Promise<Outcome> {
  const child = launch(build, program, args, cwd, env);
  const output = { stdout: '', stderr: '' };
  for (const name of ['stdout', 'stderr'] as const) {
    child[name]?.setEncoding('utf8').on('data', (text: string) => {
      output[name] += text;
    });
  }
  const timer = setTimeout(() => child.kill('SIGKILL'), TEST_TIMEOUT_MS);
  const [code] = await once(child, 'close').finally(() => clearTimeout(timer));
  return { code, ...output };
}

/** One server of a deployment. Each call of `start` can run a different build. */
export class Server {
  readonly kind: Kind;
  /** Such as `store.0`; also the name of its data folder and its log folder. */
  readonly name: string;
  /** The server's position in the configuration, counted from 1. */
  readonly replica: number;
  readonly port: number;
  readonly paxos_port: number;
  readonly admin_port: number;
  /** Path of its own configuration file, relative to the folder of the deployment. */
  readonly conf: string;
  /** Receives each line of its standard output. */
  onLine: (line: string) => void = () => undefined;
  /** The standard error output since the latest call of `start`. */
  stderr = '';
  readonly #folder: string;
  #child: ChildProcess | null = null;
  #closed: Promise<unknown> = Promise.resolve();

  constructor(
    folder: string,
    kind: Kind,
    index: number,
    [port = 0, paxos_port = 0, admin_port = 0]: readonly number[],
  ) {
    this.#folder = folder;
    this.kind = kind;
    this.name = `${kind}.${index}`;
    this.replica = index + 1;
    this.port = port;
    this.paxos_port = paxos_port;
    this.admin_port = admin_port;
    this.conf = join('etc', `${kind}_server.${index}.conf`);
  }

  get running(): boolean {
    return this.#child !== null;
  }

  get data_folder(): string {
    return join(this.#folder, 'data', this.name);
  }

  /** Starts the process without waiting for it to serve. */
  start(build: string, env: object = {}): void {
    const child = launch(build, `${this.kind}_main`, ['-c', this.conf], this.#folder, env);
    this.#child = child;
    this.stderr = '';
    child.stderr?.setEncoding('utf8').on('data', (text: string) => {
      this.stderr += text;
    });
    if (child.stdout !== null) createInterface({ input: child.stdout }).on('line', (line) => this.onLine(line));
    this.#closed = once(child, 'close').finally(() => {
      this.#child = null;
    });
  }

  /** Sends the signal and waits for the process to end. */
  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    const child = this.#child;
    child?.kill(signal);
    const timer = setTimeout(() => child?.kill('SIGKILL'), TEST_TIMEOUT_MS);
    await this.#closed.finally(() => clearTimeout(timer));
  }

  /** Fetches a page of the admin port. */
  async page(path: string): Promise<{ readonly code: number; readonly text: string }> {
    const response = await fetch(`http://${HOST}:${this.admin_port}${path}`);
    return { code: response.status, text: await response.text() };
  }

  async status(): Promise<ReplicaStatus> {
    return JSON.parse((await this.page('/status')).text);
  }

  /** Waits until a page answers with 200. Throws if the process exits first. */
  async ready(path = this.kind === 'scheduler' ? '/healthz' : '/readyz'): Promise<void> {
    const answers = async (): Promise<boolean> => {
      if (!this.running) throw new Error(`${this.name} exited: ${this.stderr}`);
      return (await this.page(path).catch(() => null))?.code === 200;
    };
    await until(`${this.name} answers ${path}`, answers, POLL_MS);
  }

  /** The server's log file, or an empty string if it has none. */
  log(): Promise<string> {
    return readFile(join(this.#folder, 'log', this.name, `${this.kind}_main.INFO`), 'utf8').catch(() => '');
  }
}

/** Configuration, data and logs of a set of servers, in a temporary folder. */
export class Deployment {
  readonly folder: string;
  readonly stores: readonly Server[];
  readonly locks: readonly Server[];
  readonly schedulers: readonly Server[];
  readonly consumers: readonly Server[];

  private constructor(folder: string, layout: Layout, ports: number[]) {
    const servers = (kind: Kind, length: number): Server[] =>
      Array.from({ length }, (_, index) => new Server(folder, kind, index, ports.splice(0, 3)));
    this.folder = folder;
    this.stores = servers('store', 3);
    this.locks = servers('lock', 3);
    this.schedulers = servers('scheduler', layout.schedulers);
    this.consumers = servers('consumer', layout.consumers);
  }

  /** Chooses free ports and writes the configuration. No server runs yet. */
  static async prepare(layout: Layout): Promise<Deployment> {
    const folder = await mkdtemp(join(tmpdir(), 'phxqueue-compat-'));
    const deployment = new Deployment(folder, layout, await freePorts(3 * (6 + layout.schedulers + layout.consumers)));
    await deployment.#configure(layout);
    return deployment;
  }

  /** Like `prepare`. The deployment is removed when the test ends, and its logs are printed if the test failed. */
  static async forTest(t: ExecutionContext, layout: Layout): Promise<Deployment> {
    const deployment = await Deployment.prepare(layout);
    t.teardown(async () => {
      for (const server of t.passed ? [] : deployment.servers) {
        if ((await server.log()) + server.stderr === '') continue;
        const lines = (await server.log()).trimEnd().split('\n').slice(-LOG_LINES_PRINTED);
        t.log(`${server.name}:\n${lines.join('\n')}\n${server.stderr}`);
      }
      await deployment.remove();
    });
    return deployment;
  }

  get servers(): readonly Server[] {
    return [...this.locks, ...this.stores, ...this.schedulers, ...this.consumers];
  }

  get global_config_path(): string {
    return join(this.folder, 'etc', 'globalconfig.conf');
  }

  /** Replaces a file of etc/ atomically. An object is written as JSON. */
  async write(name: string, content: string | object): Promise<void> {
    const path = join(this.folder, 'etc', name);
    await writeFile(`${path}.new`, typeof content === 'string' ? content : JSON.stringify(content, null, 2));
    await rename(`${path}.new`, path);
  }

  /** Runs a program of a build in the folder of the deployment. */
  run(build: string, program: string, ...args: string[]): Promise<Outcome> {
    return runProgram(build, program, args, this.folder);
  }

  /** Kills all servers and deletes the folder. */
  async remove(): Promise<void> {
    await Promise.allSettled(this.servers.map((server) => server.stop('SIGKILL')));
    await rm(this.folder, { recursive: true, force: true, maxRetries: 3 });
  }

  async #configure(layout: Layout): Promise<void> {
    await mkdir(join(this.folder, 'etc'));
    const addr = ({ port }: Server): object => ({ ip: HOST, port });
    const replicaAddr = ({ port, paxos_port }: Server): object => ({ ip: HOST, port, paxos_port });
    const files = {
      topic: layout.topic_config,
      store: { stores: [{ store_id: 1, addrs: this.stores.map(replicaAddr) }] },
      lock: { locks: [{ lock_id: 1, addrs: this.locks.map(replicaAddr) }] },
      scheduler: layout.schedulers === 0 ? {} : { scheduler: { addrs: this.schedulers.map(addr) } },
      consumer: { consumers: this.consumers.map((server) => ({ addr: addr(server), scale: 1000 })) },
    };
    const info: Record<string, unknown> = { topic_id: TOPIC_ID, topic_name: 'test' };
    for (const [name, content] of Object.entries(files)) {
      await this.write(`${name}config.conf`, content);
      info[`${name}_config_path`] = join(this.folder, 'etc', `${name}config.conf`);
    }
    await this.write('globalconfig.conf', { topic_infos: [info] });
    for (const server of this.servers) await writeFile(join(this.folder, server.conf), serverConf(server, layout));
    const locks = this.locks.map(({ port }, index) => `[Server${index}]\nIP = ${HOST}\nPort = ${port}\n`);
    const timeouts = `[ClientTimeout]\nConnectTimeoutMS = 10000\nSocketTimeoutMS = 30000\n`;
    await this.write('lock_client.conf', `${timeouts}[Server]\nServerCount = 3\n${locks.join('')}`);
  }
}

/** Starts servers from a build and waits until all are ready. */
export async function startAll(servers: readonly Server[], build: string, env: object = {}): Promise<void> {
  for (const server of servers) server.start(build, env);
  await Promise.all(servers.map((server) => server.ready()));
}

/** Waits until a condition holds for the `/status` page of every one of the replicas. */
export function untilAll(
  replicas: readonly Server[],
  what: string,
  holds: (status: ReplicaStatus, server: Server) => boolean,
): Promise<void> {
  const check = async (server: Server): Promise<boolean> => holds(await server.status(), server);
  return until(what, async () => (await Promise.all(replicas.map(check))).every(Boolean), POLL_MS);
}

function serverConf({ kind, name, port, paxos_port, admin_port }: Server, layout: Layout): string {
  if (kind === 'consumer') {
    return JSON.stringify({
      consumer: { ip: HOST, port, topic: 'test', nproc: 1, phxqueue_global_config_path: 'etc/globalconfig.conf' },
      log: { path: `log/${name}` },
      admin: { ip: HOST, port: admin_port },
    });
  }
  const replica = `DataDirPath = data/${name}\nPaxosPort = ${paxos_port}\nEngine = ${layout.engine}`;
  const section = {
    store: `[Store]\n${replica}\nNGroup = ${layout.store_groups}`,
    lock: `[Lock]\n${replica}\nNrGroup = ${layout.lock_groups}`,
    scheduler: '[Scheduler]',
  };
  return `[Server]
BindIP = ${HOST}
Port = ${port}
[Log]
LogDir = log/${name}
[Admin]
Port = ${admin_port}
${section[kind]}
Topic = test
PhxQueueGlobalConfigPath = etc/globalconfig.conf
`;
}
