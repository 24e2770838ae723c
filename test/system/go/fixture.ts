/** A cluster for all tests of a file, and a queue and a database for each test. */
import { fileURLToPath } from 'node:url';
import test, { type ExecutionContext } from 'ava';
import type pg from 'pg';
import { buildGo, HAS_GO } from '../../../harness/go.js';
import { HAS_PYTHON, PYTHON } from '../../../harness/python.js';
import { ServeCluster } from '../../../harness/serve_cluster.js';
import type { Client, Queue } from '../../../src/ts/client.js';
import { installedPool, newDatabase, serialPostgresTest } from '../../postgres/fixture.js';
import { newName, open } from '../../sdk/client/fixture.js';
import { Run } from '../../support/processes.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';

/** The ways in which the Go program reaches PostgreSQL: `database/sql`, and pgx's own interface. */
export const DRIVERS = ['sql', 'pgx'] as const;
/** A program that writes to the table `effects`. */
export type Author = 'node' | 'python' | (typeof DRIVERS)[number];
/** The options of a wait for a result. */
export const PATIENT = { timeoutMs: TEST_TIMEOUT_MS };

const SETTINGS = { keepResults: true, maxAttempts: 0, backoffMinMs: 10, backoffMaxMs: 50 };

/** What a test works with. */
export interface Scene {
  readonly cluster: ServeCluster;
  readonly client: Client;
  readonly queue: Queue<string>;
  /** Named like `queue`, with the suffix `-other`. */
  readonly other: Queue<string>;
  readonly pool: pg.Pool;
  /** The URL of the pool's database. */
  readonly database: string;
  /** Starts a program on `queue`, and waits until it is ready. service/main.go lists the modes. */
  start(author: Author, mode: string, database?: string): Promise<Run>;
  /** The committed rows of `effects` in their order, each as `token author`. */
  effects(): Promise<string[]>;
}

let shared: Promise<ServeCluster> | undefined;
test.after.always(async () => (await shared)?.close());

/** Declares a serial test, which is skipped if the machine lacks one of its programs. A file's first test sets `nodes`. */
export function goTest(
  title: string,
  run: (t: ExecutionContext, scene: Scene) => Promise<void>,
  { needs_python = false, lease_ms = TEST_TIMEOUT_MS, nodes = 3 } = {},
): void {
  const missing_python = needs_python && !HAS_PYTHON ? 'Python' : undefined;
  serialPostgresTest(title, async (t) => run(t, await setUp(t, lease_ms, nodes)), HAS_GO ? missing_python : 'Go');
}

async function setUp(t: ExecutionContext, leaseMs: number, nodes: number): Promise<Scene> {
  shared ??= ServeCluster.start({ nodes });
  const [cluster, database] = await Promise.all([shared, newDatabase()]);
  const client = await open(t, cluster.urls);
  const pool = await installedPool(t, database);
  await pool.query('create table effects (position serial, token text, author text)');
  const name = newName();
  for (const each of [name, `${name}-other`]) await client.createQueue(each, { leaseMs, ...SETTINGS });
  return {
    cluster,
    client,
    pool,
    database,
    queue: client.queue<string>(name),
    other: client.queue<string>(`${name}-other`),
    async start(author, mode, url = database) {
      const [program, first] = await commandOf(author, mode);
      const run = new Run(program, [first, cluster.urls.join(), url, name, mode], { input: null });
      t.teardown(async () => {
        await kill(run);
        if (!t.passed) t.log(author, run.stdout, run.stderr);
      });
      await run.prints('ready');
      return run;
    },
    async effects() {
      const { rows } = await pool.query('select token, author from effects order by position');
      return rows.map(({ token, author }) => `${token} ${author}`);
    },
  };
}

async function commandOf(author: Author, mode: string): Promise<[string, string]> {
  const worker = mode === 'script' ? 'workers/script' : 'workers/inbox';
  if (author === 'node') return [process.execPath, fileURLToPath(new URL(`${worker}.js`, import.meta.url))];
  if (author === 'python') return [PYTHON, `test/system/go/${worker}.py`];
  return [await buildGo('test/system/go/service'), author];
}

/** Kills a program, and waits until it is gone. */
export async function kill(run: Run): Promise<void> {
  run.child.kill('SIGKILL');
  await run.ended();
}
