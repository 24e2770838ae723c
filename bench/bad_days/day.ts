/** The setting of one event: a new cluster, its steady load, and all further clients, queues and processes. */
import { setTimeout as delay } from 'node:timers/promises';
import { type Client, connect, textCodec } from '../../src/ts/client.js';
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import { withCleanup } from '../common/cleanup.js';
import { Application, type Task, type WorkerPlan } from './application.js';
import { Cluster, type ClusterSetup } from './cluster.js';
import { Flow, type Shape } from './flow.js';
import { NO_VIOLATIONS, type Violations } from './ledger.js';

/** The workers of the steady load. */
export const STEADY_WORKERS: readonly WorkerPlan[] = [
  { queue: 'first', concurrency: 1_000 },
  { queue: 'second', concurrency: 100 },
];
/** The messages of bursts and backlogs. */
export const SMALL: Shape = { keys: 1_000, body_bytes: 100 };
const [LEASE_S, LEASE_S_MIN] = [30, 3];

/** The options of a run. */
export interface Setup extends ClusterSetup {
  readonly body_bytes: number;
  readonly scale: number;
  readonly time_scale: number;
}

/** The totals of the queues that have been checked. */
export interface Audit {
  messages: number;
  dead_letters: number;
  violations: Readonly<Violations>;
  /** The failed sends by their code. */
  readonly failures: Record<string, number>;
}

/** Owns everything that an event starts. */
export class Day {
  readonly setup: Setup;
  readonly cluster: Cluster;
  readonly audit: Audit = { messages: 0, dead_letters: 0, violations: NO_VIOLATIONS, failures: {} };
  readonly #began_ms = performance.now();
  readonly #flows = new Map<string, Flow>();
  readonly #clients = new Set<Client>();
  readonly #applications: Application[] = [];

  private constructor(setup: Setup, cluster: Cluster) {
    this.setup = setup;
    this.cluster = cluster;
  }

  /** Calls `use` with a new cluster, and ends everything afterwards. */
  static with<T>(setup: Setup, use: (day: Day) => Promise<T>): Promise<T> {
    return Cluster.with(setup, (cluster) => {
      const day = new Day(setup, cluster);
      return withCleanup(
        () => day.#close(),
        () => use(day),
      );
    });
  }

  /** The seconds since the start. */
  readonly now = (): number => (performance.now() - this.#began_ms) / 1_000;

  get lease_s(): number {
    return Math.max(LEASE_S_MIN, this.scaleTime(LEASE_S));
  }

  scaleCount(count: number): number {
    return Math.ceil(count * this.setup.scale);
  }

  /** Applies `--time-scale`, and rounds up to whole seconds. */
  scaleTime(seconds: number): number {
    return Math.ceil(seconds * this.setup.time_scale);
  }

  /** Waits for a scaled time. */
  pass(seconds: number): Promise<void> {
    return delay(1_000 * this.scaleTime(seconds));
  }

  async connect(): Promise<Client> {
    const client = await connect(this.cluster.urls, { logger: SILENT_LOGGER, ...this.setup.security.client });
    this.#clients.add(client);
    return client;
  }

  disconnect(client: Client): Promise<void> {
    this.#clients.delete(client);
    return client.close({ timeoutMs: 1_000 });
  }

  /** Creates a queue, by default with a client of its own. */
  async addFlow(name: string, shape: Shape, client?: Client): Promise<Flow> {
    const settings = { codec: textCodec, historyMs: 0, maxAttempts: 5, leaseMs: 1_000 * this.lease_s };
    const flow = new Flow(
      await (client ?? (await this.connect())).createQueue<string>(name, settings),
      shape,
      this.now,
    );
    this.#flows.set(name, flow);
    return flow;
  }

  /** Creates the two queues of the steady load, starts their workers, and begins to send to the second. */
  async openSteadyQueues(): Promise<{ first: Flow; second: Flow; workers: Application }> {
    const client = await this.connect();
    const first = await this.addFlow('first', { keys: 1_000, body_bytes: this.setup.body_bytes }, client);
    const second = await this.addFlow('second', SMALL, client);
    const workers = await this.launch({ workers: STEADY_WORKERS }).ready();
    second.offer(10);
    return { first, second, workers };
  }

  launch(task: Task): Application {
    const { apiKey, tls } = this.setup.security.client;
    const application = new Application({ urls: this.cluster.urls, apiKey, ca: String(tls.ca) }, task, this.#flows);
    this.#applications.push(application);
    return application;
  }

  /** Adds a drained flow to the audit, and forgets it. */
  async check(flow: Flow): Promise<void> {
    const { audit } = this;
    const dead = await flow.deadLetters();
    audit.dead_letters += dead.length;
    audit.messages += flow.ledger.count;
    audit.violations = flow.ledger.check(audit.violations);
    for (const [code, count] of flow.failures) audit.failures[code] = (audit.failures[code] ?? 0) + count;
    this.#flows.delete(flow.queue.name);
  }

  /** Ends the load, lets the workers empty the queues, and checks every message. */
  async finish(): Promise<void> {
    const flows = [...this.#flows.values()];
    for (const flow of flows) flow.stop();
    for (const flow of flows) await flow.drained();
    await Promise.all(this.#applications.map((application) => application.kill()));
    for (const flow of flows) await this.check(flow);
  }

  async #close(): Promise<void> {
    for (const flow of this.#flows.values()) flow.stop();
    await Promise.all(this.#applications.map((application) => application.kill()));
    await Promise.all([...this.#clients].map((client) => this.disconnect(client)));
  }
}
