/**
 * Runs MinIO as a real S3 server on loopback. It checks signatures and permissions, and lists an object only once
 * all its bytes are stored, also after a kill. The first import installs it into target/tools.
 */
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { CreateBucketCommand } from '@aws-sdk/client-s3';
import { BucketDestination } from '../src/ts/backup/destination/bucket.js';
import { BucketClient, type BucketSettings } from '../src/ts/backup/destination/bucket_client.js';
import { parseBucket } from '../src/ts/backup/destination/open.js';
import { pause } from '../src/ts/common/time/backoff.js';
import { assert, errorMessage } from '../src/ts/errors.js';
import { freePorts } from './free_ports.js';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const BUCKET = 'backups';
const REGION = 'us-east-1';
const START_MS_MAX = 120_000;
const POLL_MS = 100;
const OUTPUT_LINES_MAX = 50;

/** The users besides the administrator, and what each may do. */
const ACTIONS = {
  writer: ['ListBucket', 'GetObject', 'PutObject', 'DeleteObject'],
  follower: ['ListBucket', 'PutObject', 'DeleteObject'],
  reader: ['ListBucket', 'GetObject'],
  lister: ['ListBucket'],
  stranger: ['GetBucketTagging'],
};

/** An access key of the server. */
export type S3User = keyof typeof ACTIONS | 'admin';

const PROGRAMS = await install();

/** What is missing to run the server, for the title of a skipped test. Undefined if the server can run. */
export const S3_SERVER_NEEDS: string | undefined = PROGRAMS === undefined ? 'Linux and micromamba' : undefined;

/** One server with one bucket. It keeps its port and its objects across restarts. */
export class S3Server {
  readonly port: number;
  readonly endpoint: string;
  /** Holds the server's data. */
  readonly folder: string;
  readonly #secret = randomUUID();
  /** The secrets that have replaced the first one. */
  readonly #rotated = new Map<S3User, string>();
  #child: ChildProcess | undefined;

  private constructor(port: number, parent: string) {
    this.port = port;
    this.endpoint = `http://127.0.0.1:${this.port}`;
    this.folder = mkdtempSync(join(parent, 'phxqueue-s3-'));
    process.once('exit', this.#destroy);
  }

  /** Resolves once the bucket accepts objects. The data goes into a new folder in `parent`. */
  static async start({ parent = tmpdir() } = {}): Promise<S3Server> {
    const [port = 0] = await freePorts(1);
    const server = new S3Server(port, parent);
    try {
      await server.restart();
      await server.#addUsers();
    } catch (error) {
      await server.close();
      throw error;
    }
    return server;
  }

  /** Returns the destination for a prefix, as a command takes it. */
  url(prefix: string): string {
    return `s3://${BUCKET}/${prefix}`;
  }

  /** Returns the variables for a child process. They keep it from the machine's own settings of AWS. */
  env(user: S3User = 'writer'): Record<string, string> {
    return {
      AWS_ENDPOINT_URL: this.endpoint,
      AWS_ENDPOINT_URL_S3: '',
      AWS_IGNORE_CONFIGURED_ENDPOINT_URLS: 'false',
      AWS_REGION: REGION,
      AWS_ACCESS_KEY_ID: user,
      AWS_SECRET_ACCESS_KEY: this.#secretOf(user),
      AWS_SESSION_TOKEN: '',
      AWS_PROFILE: '',
      AWS_WEB_IDENTITY_TOKEN_FILE: '',
      AWS_CONTAINER_CREDENTIALS_FULL_URI: '',
      AWS_CONTAINER_CREDENTIALS_RELATIVE_URI: '',
      AWS_CONFIG_FILE: join(this.folder, 'no_config'),
      AWS_SHARED_CREDENTIALS_FILE: join(this.folder, 'no_credentials'),
      AWS_EC2_METADATA_DISABLED: 'true',
    };
  }

  /** Returns the same settings for a client in this process. */
  settings(user: S3User = 'writer'): BucketSettings {
    return {
      endpoint: this.endpoint,
      region: REGION,
      credentials: { accessKeyId: user, secretAccessKey: this.#secretOf(user) },
    };
  }

  /** Opens a prefix in this process. The caller closes the destination. */
  open(prefix: string, changes: BucketSettings = {}): Promise<BucketDestination> {
    return BucketDestination.open(parseBucket(this.url(prefix)), { ...this.settings(), ...changes });
  }

  /** Gives a user a new secret key, and revokes the old one at once. */
  async rotate(user: Exclude<S3User, 'admin'>): Promise<void> {
    this.#rotated.set(user, randomUUID());
    await this.#administer('user', 'add', 'server', user, this.#secretOf(user));
  }

  /** Starts the killed server, and resolves once it can write and read. */
  async restart(): Promise<void> {
    assert(PROGRAMS !== undefined, 'MinIO must be installed');
    assert(this.#child === undefined, 'the S3 server must not be running');
    const env = {
      HOME: this.folder,
      TMPDIR: this.folder,
      MINIO_ROOT_USER: 'admin',
      MINIO_ROOT_PASSWORD: this.#secret,
      MINIO_SITE_REGION: REGION,
      // It opens no second port, and calls no other host.
      MINIO_BROWSER: 'off',
      MINIO_UPDATE: 'off',
      MINIO_CALLHOME_ENABLE: 'off',
    };
    const flags = ['--quiet', '--address', `127.0.0.1:${this.port}`, join(this.folder, 'data')];
    // A test runner ends a process that has timed out without its exit handlers.
    const command = ['--pdeathsig=KILL', join(PROGRAMS, 'minio'), 'server', ...flags];
    const child = spawn('setpriv', command, { cwd: this.folder, env, stdio: ['ignore', 'ignore', 'pipe'] });
    this.#child = child;
    child.once('close', () => {
      this.#child = undefined;
    });
    const output: string[] = [];
    createInterface({ input: child.stderr }).on('line', (line) => {
      if (output.push(line) > OUTPUT_LINES_MAX) output.shift();
    });
    for (const deadline_ms = performance.now() + START_MS_MAX; ; await pause(POLL_MS)) {
      try {
        return await this.#probe();
      } catch (error) {
        if (this.#child === child && performance.now() < deadline_ms) continue;
        throw new Error(`MinIO did not start: ${errorMessage(error)}\n${output.join('\n')}`);
      }
    }
  }

  /** Ends the server with SIGKILL. */
  async kill(): Promise<void> {
    if (this.#child?.kill('SIGKILL')) await once(this.#child, 'close');
  }

  /** Stops the process, so that connections are accepted and never answered. */
  stall(): void {
    this.#child?.kill('SIGSTOP');
  }

  /** Lets a stalled server continue. */
  resume(): void {
    this.#child?.kill('SIGCONT');
  }

  /** Ends the server, and deletes its data. */
  async close(): Promise<void> {
    await this.kill();
    process.off('exit', this.#destroy);
    this.#destroy();
  }

  #secretOf(user: S3User): string {
    return this.#rotated.get(user) ?? this.#secret;
  }

  async #addUsers(): Promise<void> {
    const add = async ([user, actions]: [string, string[]]): Promise<void> => {
      const Action = actions.map((action) => `s3:${action}`);
      const policy = { Version: '2012-10-17', Statement: [{ Effect: 'Allow', Action, Resource: ['arn:aws:s3:::*'] }] };
      writeFileSync(join(this.folder, `${user}.json`), JSON.stringify(policy));
      await this.#administer('policy', 'create', 'server', user, `${user}.json`);
      await this.#administer('policy', 'attach', 'server', user, '--user', user);
    };
    // The first call of the client writes its configuration, so these do not run in parallel.
    for (const user of Object.keys(ACTIONS)) await this.#administer('user', 'add', 'server', user, this.#secret);
    await Promise.all(Object.entries(ACTIONS).map(add));
  }

  /** Runs `mc admin`, which knows this server as `server`. */
  async #administer(...args: string[]): Promise<void> {
    assert(PROGRAMS !== undefined, 'MinIO must be installed');
    const env = { HOME: this.folder, MC_HOST_server: `http://admin:${this.#secret}@127.0.0.1:${this.port}` };
    const flags = ['--quiet', '--config-dir', 'client'];
    await promisify(execFile)(join(PROGRAMS, 'mc'), [...flags, 'admin', ...args], { cwd: this.folder, env });
  }

  async #probe(): Promise<void> {
    const limits = { attempts: 1 };
    const admin = await BucketClient.create(BUCKET, { limits, ...this.settings('admin') });
    const destination = await this.open('.probe', { limits, ...this.settings('admin') });
    try {
      await admin.call('s3:PutObject', undefined, (s3) =>
        s3.send(new CreateBucketCommand({ Bucket: BUCKET })).catch((error: unknown) => {
          if (!/^BucketAlready/.test(Object(error).name)) throw error;
        }),
      );
      await destination.put('server/ready', Buffer.from('ready'));
      assert((await destination.get('server/ready')) !== null, 'the S3 server must keep an object');
    } finally {
      admin.close();
      destination.close();
    }
  }

  readonly #destroy = (): void => {
    this.#child?.kill('SIGKILL');
    rmSync(this.folder, { recursive: true, force: true, maxRetries: 3 });
  };
}

/** Resolves to the folder of the server and its client, or to undefined without its installer. */
async function install(): Promise<string | undefined> {
  if (process.platform !== 'linux') return undefined;
  // Test files run in parallel, and must not install into one folder at the same time.
  const lock = join(ROOT, 'target/tools/minio.lock');
  mkdirSync(join(lock, '..'), { recursive: true });
  const command = [lock, process.execPath, 'scripts/tools.mjs', 'minio'];
  const { stdout } = await promisify(execFile)('flock', command, { cwd: ROOT });
  return stdout === '' ? undefined : join(stdout, 'bin');
}
