/** The company's machines: its processes, its database, its bucket and the operator's shell. */
import { appendFileSync, cpSync, mkdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { get } from 'node:https';
import { join, resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { PYTHON } from '../../../harness/python.js';
import { Run } from '../../support/processes.js';
import { until } from '../../support/waiting.js';

/** Keeps the logs and the ledger of the last run. */
export const OUTPUT = resolve('target/company');
/** The applications, each with an API key of the same name. */
export const APPLICATIONS = ['relay', 'web', 'orders', 'billing', 'backoffice'] as const;
export type Application = (typeof APPLICATIONS)[number];

const STOP_WITHIN_MS = 30_000;

/** A release of PhxQueue, and a copy of the company's programs that uses its clients. */
export interface Release {
  readonly root: string;
  readonly programs: string;
}

/** Runs everything in one folder. */
export class Site {
  readonly folder: string;
  /** The variables of all programs. */
  readonly env: Record<string, string>;
  /** The secret of each API key. */
  readonly keys = new Map<string, string>();
  /** What went wrong beside the ledger. */
  readonly findings: string[] = [];
  readonly #running = new Map<string, Run>();
  readonly #all: Run[] = [];

  constructor(folder: string, env: Record<string, string>) {
    this.folder = folder;
    this.env = { PHXQUEUE_CA_FILE: join(folder, 'certs/ca.crt'), no_proxy: '127.0.0.1', ...env };
    rmSync(OUTPUT, { recursive: true, force: true });
    mkdirSync(OUTPUT, { recursive: true });
  }

  /** Installs the clients of a checkout beside a copy of the programs. */
  async install(name: string, root: string): Promise<Release> {
    const programs = join(this.folder, name);
    cpSync('test/system/company/app', programs, { recursive: true });
    mkdirSync(join(programs, 'node_modules'));
    symlinkSync(root, join(programs, 'node_modules/phxqueue'));
    symlinkSync(resolve('node_modules/pg'), join(programs, 'node_modules/pg'));
    const cwd = join(programs, 'backoffice');
    await new Run('go', ['mod', 'edit', '-replace', `phxqueue=${root}/clients/go`], { cwd }).succeeded();
    await new Run('go', ['build', '-buildvcs=false'], { cwd }).succeeded();
    return { root, programs };
  }

  /** Runs a command of the operator, whose words contain no spaces, and resolves when it has ended. */
  async attempt({ root }: Release, command: string, env: Record<string, string> = {}): Promise<Run> {
    const run = await this.#spawn(join(root, 'bin/phxqueue'), command.split(' '), 'admin', env).ended();
    const stdout = command.startsWith('key create') ? '' : run.stdout;
    this.note(`$ phxqueue ${command}\n${stdout}${run.stderr}[status ${run.status}]`);
    return run;
  }

  /** Like `attempt`, but the command must succeed. Resolves to its output. */
  async phxqueue(release: Release, command: string, env: Record<string, string> = {}): Promise<string> {
    return (await (await this.attempt(release, command, env)).succeeded()).stdout.trim();
  }

  /** Like `phxqueue`, but a failure is only a finding, and the story continues. */
  async check(release: Release, command: string, env: Record<string, string> = {}): Promise<void> {
    await this.phxqueue(release, command, env).catch((error) => this.findings.push(String(error)));
  }

  /** Runs a step of a deployment with the admin key, and resolves to its output. */
  async script({ programs }: Release, file: string): Promise<string> {
    return (await this.#spawn(process.execPath, [join(programs, file)], 'admin').succeeded()).stdout.trim();
  }

  /** Starts a command of `phxqueue` that keeps running. */
  service(name: string, { root }: Release, command: string, key?: string, env: Record<string, string> = {}): Run {
    return this.#keep(name, this.#spawn(join(root, 'bin/phxqueue'), command.split(' '), key, env));
  }

  /** Stops an application if it runs, and starts it on a release. */
  async deploy(name: Application, release: Release, orders_file: string): Promise<void> {
    await this.stop(name);
    if (name === 'relay') return void this.service(name, release, 'relay', name);
    const { root, programs } = release;
    const commands: Record<typeof name, [string, ...string[]]> = {
      web: [process.execPath, join(programs, 'web.mjs')],
      orders: [process.execPath, join(programs, orders_file)],
      billing: [PYTHON, '-m', 'phxqueue', 'work', 'billing:handlers'],
      backoffice: [join(programs, 'backoffice/backoffice')],
    };
    const [program, ...args] = commands[name];
    const env = { PYTHONPATH: `${root}/clients/python/src:${programs}` };
    await this.#keep(name, this.#spawn(program, args, name, env)).prints('started');
  }

  /** Signals a process if it runs, and resolves once it has ended. */
  async stop(name: string, signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    const run = this.#running.get(name);
    this.#running.delete(name);
    run?.child.kill(signal);
    await run?.ended();
  }

  /** Resolves once a node's `/readyz` answers 200. */
  async ready(name: string, url: string): Promise<void> {
    const ca = readFileSync(join(this.folder, 'certs/ca.crt'));
    const isReady = () =>
      new Promise<boolean>((answer, fail) => {
        if (!this.#running.has(name)) return fail(new Error(this.findings.join('\n')));
        const request = get(`${url}/readyz`, { ca, agent: false }, (reply) =>
          answer(reply.resume().statusCode === 200),
        );
        request.on('error', () => answer(false));
      });
    await until(`${name} is ready`, isReady, 200);
  }

  /** Adds to the operator's log. */
  note(text: string): void {
    appendFileSync(join(OUTPUT, 'operator.log'), `${new Date().toISOString()} ${text}\n`);
  }

  /** The names of the keys whose secret a running or stopped service has printed. */
  leakedKeys(): string[] {
    const logs = this.#all.filter(({ child }) => child.spawnargs[1] !== 'key').map((run) => run.stdout + run.stderr);
    return [...this.keys].filter(([, secret]) => logs.some((log) => log.includes(secret))).map(([name]) => name);
  }

  /** Ends every process. The applications go first, so that Python's pool can end its own processes. */
  async close(): Promise<void> {
    const stopped = Promise.all(APPLICATIONS.map((name) => this.stop(name)));
    await Promise.race([stopped, delay(STOP_WITHIN_MS, undefined, { ref: false })]);
    this.#running.clear();
    for (const { child } of this.#all) child.kill('SIGKILL');
    await Promise.all(this.#all.map((run) => run.ended()));
  }

  #spawn(program: string, args: readonly string[], key?: string, env: Record<string, string> = {}): Run {
    const variables = key === undefined ? env : { ...this.env, PHXQUEUE_API_KEY: this.keys.get(key), ...env };
    const run = new Run(program, args, { cwd: this.folder, env: variables });
    this.#all.push(run);
    return run;
  }

  #keep(name: string, run: Run): Run {
    this.#running.set(name, run);
    this.note(`started ${name}: ${run.child.spawnargs.join(' ')}`);
    for (const stream of [run.child.stdout, run.child.stderr])
      stream.on('data', (chunk) => appendFileSync(join(OUTPUT, `${name}.log`), chunk));
    void run.ended().then(() => {
      if (this.#running.get(name) !== run) return;
      this.#running.delete(name);
      this.findings.push(`${name} has ended by itself with status ${run.status}: ${run.stderr.slice(-1_000)}`);
    });
    return run;
  }
}
