/** Runs a real Keycloak on loopback. The first import installs it, and a Java for it, into target/tools. */
import { type ChildProcess, execFile, execFileSync, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { hostname, tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { assert } from '../src/ts/errors.js';
import { freePorts } from './free_ports.js';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const run = promisify(execFile);

const ARCHIVE_FOLDER = install('keycloak');
const JAVA_FOLDER = ARCHIVE_FOLDER && install('java');

/** What is missing to run Keycloak, for the title of a skipped test. Undefined if it can run. */
export const KEYCLOAK_NEEDS: string | undefined = JAVA_FOLDER ? undefined : 'Linux, mvn and micromamba';

/** One server with an empty database. */
export class Keycloak {
  readonly url: string;
  /** Holds the installation and its data. */
  readonly folder = mkdtempSync(join(tmpdir(), 'phxqueue-keycloak-'));
  readonly #password = randomUUID();
  #child: ChildProcess | undefined;

  private constructor(port: number) {
    this.url = `http://127.0.0.1:${port}`;
  }

  /** Resolves once the server listens. */
  static async start(): Promise<Keycloak> {
    const [port = 0] = await freePorts(1);
    const server = new Keycloak(port);
    await server.#start(port).catch(async (error: unknown) => {
      await server.close();
      throw error;
    });
    return server;
  }

  /** Calls a path below `/admin/realms`, as the admin console does. Resolves to the reply, or to the id of what it has created. */
  async admin(method: string, path: string, body?: object) {
    const form = { grant_type: 'password', client_id: 'admin-cli', username: 'admin', password: this.#password };
    const token_url = `${this.url}/realms/master/protocol/openid-connect/token`;
    const granted = await fetch(token_url, { method: 'POST', body: new URLSearchParams(form) });
    const { access_token } = Object(await granted.json());
    const response = await fetch(`${this.url}/admin/realms${path}`, {
      method,
      headers: { authorization: `Bearer ${access_token}`, 'content-type': 'application/json' },
      body: body === undefined ? null : JSON.stringify(body),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${path} failed with status ${response.status}: ${text}`);
    return text === '' ? response.headers.get('location')?.split('/').at(-1) : JSON.parse(text);
  }

  /** Ends the server, and deletes its data. */
  async close(): Promise<void> {
    const child = this.#child;
    if (child?.pid !== undefined) {
      // The start script runs its first Java as a child, so the whole process group must end.
      process.kill(-child.pid, 'SIGKILL');
      await once(child, 'close');
    }
    rmSync(this.folder, { recursive: true, force: true, maxRetries: 3 });
  }

  async #start(port: number): Promise<void> {
    assert(ARCHIVE_FOLDER !== undefined && JAVA_FOLDER !== undefined, 'Keycloak must be installed');
    const { folder } = this;
    const archive = readdirSync(ARCHIVE_FOLDER).find((name) => name.endsWith('.tar.gz')) ?? '';
    await run('tar', ['-xzf', join(ARCHIVE_FOLDER, archive), '--strip-components=1', '-C', folder]);
    // With a hosts file of its own, Java asks no DNS server.
    writeFileSync(join(folder, 'hosts'), `127.0.0.1 localhost ${hostname()}\n`);
    const env = {
      PATH: process.env['PATH'],
      HOME: folder,
      JAVA_HOME: join(JAVA_FOLDER, 'lib/jvm'),
      JAVA_OPTS_APPEND: `-XX:TieredStopAtLevel=1 -Djava.io.tmpdir=${folder} -Djdk.net.hosts.file=${folder}/hosts`,
      KC_BOOTSTRAP_ADMIN_USERNAME: 'admin',
      KC_BOOTSTRAP_ADMIN_PASSWORD: this.#password,
      // The provider for SSSD would connect to the machine's D-Bus. It is off, and this socket does not exist.
      DBUS_SYSTEM_BUS_ADDRESS: `unix:path=${folder}/no_bus`,
    };
    const flags = [
      '--http-host=127.0.0.1',
      `--http-port=${port}`,
      '--cache=local',
      '--spi-storage--sssd--enabled=false',
    ];
    // A test runner ends a process that has timed out without its exit handlers.
    const command = ['--pdeathsig=KILL', join(folder, 'bin/kc.sh'), 'start-dev', ...flags];
    const child = spawn('setpriv', command, { cwd: folder, env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] });
    this.#child = child;
    const output: string[] = [];
    await new Promise<void>((resolve, reject) => {
      for (const input of [child.stdout, child.stderr]) {
        createInterface({ input }).on('line', (line) => {
          output.push(line);
          if (line.includes('Listening on:')) resolve();
        });
      }
      child.once('error', reject).once('close', () => {
        this.#child = undefined;
        reject(new Error(`Keycloak did not start:\n${output.join('\n')}`));
      });
    });
  }
}

/** Returns the tool's folder, or undefined without its installer. It blocks, because AVA takes no test after an `await`. */
function install(name: string): string | undefined {
  if (process.platform !== 'linux') return undefined;
  // Test files run in parallel, and must not install into one folder at the same time.
  const lock = join(ROOT, `target/tools/${name}.lock`);
  mkdirSync(join(lock, '..'), { recursive: true });
  const command = [lock, process.execPath, 'scripts/tools.mjs', name];
  return execFileSync('flock', command, { cwd: ROOT, encoding: 'utf8' }) || undefined;
}
