/** Runs the worker programs, and watches their exits. */
import { readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { buildGo } from '../../../../harness/go.js';
import { HAS_PYTHON, PYTHON } from '../../../../harness/python.js';
import { Run } from '../../../support/processes.js';
import type { Cluster } from '../cluster.js';
import type { Findings } from '../findings.js';
import { type Context, environmentOf, eventually } from '../workload.js';

const NODE_WORKER = fileURLToPath(new URL('worker.js', import.meta.url));
const PYTHON_WORKER = 'test/system/campaign/workers/worker.py';

/** One worker program. It exits when its standard input closes, so it cannot outlive the test. */
export class WorkerProcess {
  readonly #name: string;
  readonly #spawn: () => Run;
  readonly #findings: Findings;
  #run: Run | undefined;

  constructor(name: string, program: string, args: readonly string[], env: NodeJS.ProcessEnv, findings: Findings) {
    this.#name = name;
    this.#spawn = () => new Run(program, args, { env, input: null });
    this.#findings = findings;
  }

  signal(signal: NodeJS.Signals): void {
    this.#run?.child.kill(signal);
  }

  /** Kills the process if it runs, and waits until a new one has connected. */
  async restart(): Promise<void> {
    await this.kill();
    await eventually(`${this.#name} has connected`, async () => {
      const run = this.#spawn();
      this.#run = run;
      await run.prints('ready').catch((error) => {
        // `connect` fails at once while all nodes are down.
        if (!/PhxQueueError|cannot connect/.test(run.stderr)) throw error;
      });
      return run.stdout.includes('ready');
    });
  }

  async kill(): Promise<void> {
    if (this.#run === undefined) return;
    this.signal('SIGKILL');
    const { child, stdout, stderr } = await this.#run.ended();
    this.#run = undefined;
    const { effects } = this.#findings;
    const effect = `messages handled by ${this.#name}`;
    const handled = stdout.match(/^handled$/gm)?.length ?? 0;
    if (handled > 0) effects[effect] = (effects[effect] ?? 0) + handled;
    this.#findings.save(this.#name, stderr);
    if (child.signalCode !== 'SIGKILL') this.#findings.report(this.#name, `exited by itself:\n${stderr}`);
  }
}

/**
 * Starts a Node.js worker for each transport, a Python worker if Python is installed, and two Go workers if their
 * workload runs. Only one of the Go workers uses the proxies. Each of `checkouts` adds a worker on the stream that has
 * the SDK of that release.
 */
export async function startWorkers(
  context: Context,
  { nodes }: Cluster,
  queues: readonly string[],
  findings: Findings,
  checkouts: readonly string[] = [],
): Promise<WorkerProcess[]> {
  const { credentials, deliveries, postgres_url } = context;
  const shared = [deliveries.path, queues.join()];
  const urls = nodes.map(({ url }) => url);
  // A client begins with its first URL.
  const urlsFrom = (first: number): string => [...urls.slice(first), ...urls.slice(0, first)].join();
  const env = environmentOf(credentials);
  const workers = ['stream', 'http'].map((transport, at) => {
    const args = [NODE_WORKER, urlsFrom(at + 1), ...shared, transport, postgres_url];
    return new WorkerProcess(`worker-${transport}`, process.execPath, args, env, findings);
  });
  for (const [at, checkout] of checkouts.entries()) {
    const { version } = JSON.parse(readFileSync(join(checkout, 'package.json'), 'utf8'));
    const args = [NODE_WORKER, urlsFrom(at), ...shared, 'stream', '', resolve(checkout)];
    workers.push(new WorkerProcess(`worker-${version}`, process.execPath, args, env, findings));
  }
  if (HAS_PYTHON)
    workers.push(new WorkerProcess('worker-python', PYTHON, [PYTHON_WORKER, urlsFrom(2), ...shared], env, findings));
  if (queues.includes('parcels')) {
    const program = await buildGo('test/system/go/campaign');
    for (const [route, list] of Object.entries({ direct: urlsFrom(1), proxied: context.urls.join() }))
      workers.push(new WorkerProcess(`worker-go-${route}`, program, ['work', list, deliveries.path], env, findings));
  }
  await Promise.all(workers.map((worker) => worker.restart()));
  return workers;
}
