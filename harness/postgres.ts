/** Runs a real PostgreSQL server on loopback, with a temporary data folder, a free port and a random password. */
import { type ChildProcess, execFile, execFileSync, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { chownSync, existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { assert } from '../src/ts/errors.js';
import { freePorts } from './free_ports.js';

/** Debian keeps the server's programs out of the PATH, in one folder for each version. */
const DEBIAN_FOLDER = '/usr/lib/postgresql';
const OUTPUT_LINES_MAX = 200;

/** Returns the path of an installed program, or undefined. */
export function findProgram(name: string): string | undefined {
  const versions = existsSync(DEBIAN_FOLDER) ? readdirSync(DEBIAN_FOLDER).sort((a, b) => Number(b) - Number(a)) : [];
  const folders = [
    ...versions.map((version) => join(DEBIAN_FOLDER, version, 'bin')),
    ...(process.env['PATH'] ?? '').split(delimiter),
    '/usr/sbin',
  ];
  return folders.map((folder) => join(folder, name)).find(existsSync);
}

/** The path of the server's program, or undefined if PostgreSQL is not installed. */
export const POSTGRES: string | undefined = findProgram('postgres');

/** One server. It keeps its port and its data across restarts. */
export class PostgresServer {
  readonly port: number;
  readonly password: string = randomUUID();
  /** Holds the data folder. The server's user may write to it. */
  readonly folder: string = mkdtempSync(join(tmpdir(), 'phxqueue-postgres-'));
  readonly data: string = join(this.folder, 'data');
  readonly #settings: Readonly<Record<string, string>>;
  /** PostgreSQL refuses to run as root. */
  readonly #user = process.getuid?.() === 0 ? { uid: idOfNobody('-u'), gid: idOfNobody('-g') } : undefined;
  readonly #children = new Set<ChildProcess>();
  #server: ChildProcess | undefined;

  private constructor(port: number, settings: Readonly<Record<string, string>>) {
    this.port = port;
    this.#settings = { listen_addresses: '127.0.0.1', unix_socket_directories: '', port: String(port), ...settings };
    if (this.#user !== undefined) chownSync(this.folder, this.#user.uid, this.#user.gid);
    process.once('exit', this.#quitAll);
  }

  /** Creates a database cluster, and resolves once its server accepts connections. */
  static async start(settings: Readonly<Record<string, string>> = {}): Promise<PostgresServer> {
    const [port = 0] = await freePorts(1);
    const server = new PostgresServer(port, settings);
    try {
      const password_file = server.writeFile('password', server.password);
      const flags = ['--username=postgres', '--auth=md5', '--no-sync', '--no-locale', '--encoding=UTF8'];
      await server.run('initdb', ...flags, `--pwfile=${password_file}`, server.data);
      await server.restart();
    } catch (error) {
      await server.close();
      throw error;
    }
    return server;
  }

  /** The connection string of a database, by default on the server's own port. */
  url(database = 'postgres', port = this.port): string {
    return `postgres://postgres:${this.password}@127.0.0.1:${port}/${database}`;
  }

  /** Writes a file to `folder`, which only the server's user can enter, and returns its path. */
  writeFile(name: string, text: string): string {
    const path = join(this.folder, name);
    writeFileSync(path, text, { mode: 0o600 });
    if (this.#user !== undefined) chownSync(path, this.#user.uid, this.#user.gid);
    return path;
  }

  /** Runs one of PostgreSQL's tools as the server's user. */
  async run(tool: string, ...args: readonly string[]): Promise<void> {
    assert(POSTGRES !== undefined, 'PostgreSQL must be installed');
    await promisify(execFile)(join(dirname(POSTGRES), tool), args, { cwd: this.folder, ...this.#user });
  }

  /** Starts a program as the server's user, and resolves once it has logged a matching line. `close` ends it. */
  async spawn(program: string, args: readonly string[], ready: RegExp): Promise<ChildProcess> {
    const child = spawn(program, args, { cwd: this.folder, stdio: ['ignore', 'ignore', 'pipe'], ...this.#user });
    const output: string[] = [];
    this.#children.add(child);
    await new Promise<void>((resolve, reject) => {
      createInterface({ input: child.stderr }).on('line', (line) => {
        if (output.push(line) > OUTPUT_LINES_MAX) output.shift();
        if (ready.test(line)) resolve();
      });
      child.once('error', reject).once('close', () => {
        this.#children.delete(child);
        reject(new Error(`${program} did not start:\n${output.join('\n')}`));
      });
    });
    return child;
  }

  /** Starts the stopped server, by default on its own data folder. */
  async restart(data = this.data): Promise<void> {
    assert(POSTGRES !== undefined, 'PostgreSQL must be installed');
    const settings = Object.entries(this.#settings).flatMap(([name, value]) => ['-c', `${name}=${value}`]);
    this.#server = await this.spawn(POSTGRES, ['-D', data, ...settings], /ready to accept (?:read-only )?connections/);
  }

  /** Ends all processes of the server at once, without a flush. The next start recovers as after a crash. */
  async crash(): Promise<void> {
    if (this.#server !== undefined) await this.#quit(this.#server);
  }

  /** Ends all programs, and deletes the data. */
  async close(): Promise<void> {
    await Promise.all([...this.#children].map((child) => this.#quit(child)));
    process.off('exit', this.#quitAll);
    rmSync(this.folder, { recursive: true, force: true });
  }

  async #quit(child: ChildProcess): Promise<void> {
    if (!this.#children.has(child)) return;
    child.kill(child === this.#server ? 'SIGQUIT' : 'SIGKILL');
    await once(child, 'close');
  }

  readonly #quitAll = (): void => {
    for (const child of this.#children) void this.#quit(child);
  };
}

function idOfNobody(flag: '-u' | '-g'): number {
  return Number(execFileSync('id', [flag, 'nobody'], { encoding: 'utf8' }));
}
