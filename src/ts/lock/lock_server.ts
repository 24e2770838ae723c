/** A replica of a lock: the service on its state machine, as a replica runs. */
import { randomInt } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import { Registry } from 'prom-client';
import type { LockConf } from '../config/server/server_conf.js';
import type { Condition } from '../ops/admin.js';
import { configMetrics } from '../ops/config_metrics.js';
import type { PaxosNode } from '../paxos/node.js';
import { ReplicaMetrics } from '../replica/metrics.js';
import { type ProcessOptions, ReplicaServer, type Running, type Serving } from '../replica/replica_server.js';
import { configStatus } from '../replica/status.js';
import { CHECKPOINT_MS, CheckpointPace } from './checkpoint_pace.js';
import { LockCleaner } from './cleaner.js';
import { LockConfiguration } from './configuration.js';
import { lock_events } from './events.js';
import { findPlace, type LockPlace } from './identity.js';
import { LockMetrics } from './metrics.js';
import { BODY_BYTES_MAX, checkpointOptions, coreOptions } from './options.js';
import { LockService } from './service.js';
import { LockStateMachine } from './state_machine.js';

/** What a lock server needs from the process around it. */
export interface LockServerOptions extends ProcessOptions {
  /** Takes its metrics; a server without one has its own. */
  readonly registry?: Registry;
}

/**
 * Starts a replica; resolves once it listens and has read its log, without waiting for the other replicas. Throws
 * PhxError CONFIG or LOG_*; nothing is left running then.
 */
export async function startLockServer(conf: LockConf, options: LockServerOptions): Promise<LockServer> {
  const server = new LockServer(conf, options);
  await server.start();
  return server;
}

/** A replica; made by `startLockServer`. */
export class LockServer {
  readonly #conf: LockConf;
  readonly #options: LockServerOptions;
  readonly #place: LockPlace;
  readonly #configuration: LockConfiguration;
  readonly #service: LockService;
  readonly #replica_metrics: ReplicaMetrics;
  readonly #metrics: LockMetrics;
  #replica: ReplicaServer<LockStateMachine> | null = null;
  #membership: Pick<PaxosNode['membership'], 'configure'> | null = null;

  constructor(conf: LockConf, options: LockServerOptions) {
    this.#conf = conf;
    this.#options = options;
    this.#place = findPlace(conf, (line) => options.logger.warn(line));
    this.#replica_metrics = new ReplicaMetrics(options.registry ?? new Registry(), 'lock');
    this.#metrics = new LockMetrics(this.#replica_metrics);
    const { global, files, lock_id } = this.#place;
    this.#configuration = new LockConfiguration({
      global,
      files,
      lock_id,
      groups: conf.groups,
      logger: options.logger,
      own: { ip: conf.server.bind_ip, port: conf.server.port },
      onChange: () => this.#reconfigure(),
    });
    configMetrics(this.#replica_metrics.registry, () => this.#configuration.state);
    this.#service = new LockService({ metrics: this.#replica_metrics, logger: options.logger });
  }

  /** See `startLockServer`. Called once. */
  async start(): Promise<void> {
    const configuration = this.#configuration;
    const { identity, replicas } = this.#place;
    const { topic } = configuration;
    const starting = ReplicaServer.start<LockStateMachine>(
      {
        service: 'lock',
        cluster: { topic_id: this.#place.files.info.topic_id, id: this.#place.lock_id },
        conf: this.#conf,
        identity,
        replicas,
        core: coreOptions(topic, identity.groups),
        checkpoints: checkpointOptions(topic, identity.groups),
        mastership: () => configuration.mastership,
        get propose_timeout_ms() {
          return configuration.topic.lock_paxos_propose_timeout_ms;
        },
        body_bytes_max: BODY_BYTES_MAX,
        methods: this.#service.methods,
        metrics: this.#replica_metrics,
        refused_when_full: 'SetStrings',
        without_master: 'nothing is served',
        contentsOf: (machine) => `${keysOf(machine, identity.groups)} keys`,
        status: () => this.#status(),
        newMachine: () => new LockStateMachine(identity.groups, () => performance.now(), randomInt(2 ** 32)),
        serve: (running) => this.#serve(running),
      },
      this.#options,
    );
    this.#replica = await starting.catch((error: unknown) => {
      configuration.close();
      throw error;
    });
  }

  /** What it does, for people. */
  get description(): string {
    const { bind_ip, port } = this.#conf.server;
    const { files, identity, replicas, lock_id } = this.#place;
    const replica = `replica ${identity.replica} of ${replicas.length}`;
    return `serves lock ${lock_id} of topic ${files.info.topic_name} on ${bind_ip}:${port} (${replica})`;
  }

  /** Port of the admin pages, null if there are none. */
  get admin_port(): number | null {
    return this.#replica?.admin_port ?? null;
  }

  /** Whether the storage works. */
  health(): Condition {
    return this.#replica?.health() ?? { ok: false, reason: 'it does not run' };
  }

  /** Whether it can serve, or says who does. */
  ready(): Condition {
    return this.#replica?.ready() ?? { ok: false, reason: 'it does not run' };
  }

  /** Stops: hands the leadership of its groups over, finishes the requests in work, closes the log. */
  async close(): Promise<void> {
    await this.#replica?.close().finally(() => this.#configuration.close());
  }

  /** Stops at once: what is not durable yet is given up, as in a crash. */
  async halt(): Promise<void> {
    await this.#replica?.halt().finally(() => this.#configuration.close());
  }

  /** A changed configuration is at work. */
  #reconfigure(): void {
    this.#membership?.configure(this.#configuration.replicas, this.#configuration.is_listed);
  }

  #status(): Readonly<Record<string, unknown>> {
    const { files, lock_id } = this.#place;
    const { topic_id, topic_name } = files.info;
    return { topic_id, topic_name, lock_id, config: configStatus(this.#configuration.state) };
  }

  #serve({ node, log, machine, fail }: Running<LockStateMachine>): Serving {
    const cleaner = new LockCleaner({
      log: node,
      machine,
      onPurged: (records) => {
        this.#metrics.purged(records);
        lock_events.purge.publish({ keys: records });
      },
      onDefect: fail,
    });
    const pace = new CheckpointPace();
    const checkpoint = async (): Promise<void> => {
      if (!pace.due(performance.now()) && !log.low_on_space) return;
      // What fails in it goes to the replica.
      if ((await node.checkpoint()) > 0) pace.made(performance.now(), stateBytes(machine, node.groups));
    };
    const timer = setInterval(() => void checkpoint(), CHECKPOINT_MS);
    cleaner.start();
    this.#metrics.observe(node.groups, (group) => machine.table(group));
    this.#membership = node.membership;
    // The files may have changed while the log was read.
    this.#reconfigure();
    this.#service.serve({
      view: this.#configuration,
      log: node,
      machine,
      hasSpace: (group) => node.router.hasSpace(group),
    });
    return {
      beforeTransfer: async () => undefined,
      release: () => undefined,
      stop: async () => {
        clearInterval(timer);
        cleaner.stop();
      },
    };
  }
}

function stateBytes(machine: LockStateMachine, groups: number): number {
  let bytes = 0;
  for (let group = 0; group < groups; group += 1) bytes += machine.table(group).bytes;
  return bytes;
}

function keysOf(machine: LockStateMachine, groups: number): number {
  let keys = 0;
  for (let group = 0; group < groups; group += 1) keys += machine.table(group).size;
  return keys;
}
