/**
 * This folder holds the lock server: a Paxos-replicated key-value store with leases, which consumers and schedulers use
 * for locks. This file connects its state machine and RPC service to a `ReplicaServer`.
 */
import { randomInt } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import { Registry } from 'prom-client';
import { formatAddress } from '../common/net/address.js';
import type { LockConf } from '../config/server/server_conf.js';
import type { Condition } from '../ops/admin.js';
import { configMetrics } from '../ops/config_metrics.js';
import type { PaxosNode } from '../paxos/node.js';
import { ReplicaMetrics } from '../replica/metrics.js';
import { describeMissingPeers } from '../replica/missing_peers.js';
import { type ProcessOptions, ReplicaServer, type Running, type Serving } from '../replica/replica_server.js';
import { configStatus } from '../replica/status.js';
import { CHECKPOINT_MS, CheckpointPace } from './checkpoint_pace.js';
import { LockCleaner } from './cleaner.js';
import { LockConfiguration } from './configuration.js';
import { lock_events } from './events.js';
import { findIdentity, type LockIdentity } from './identity.js';
import { LockMetrics } from './metrics.js';
import { BODY_BYTES_MAX, checkpointOptions, coreOptions } from './options.js';
import { LockService } from './service.js';
import { LockStateMachine } from './state_machine.js';

/** Options of `startLockServer`. */
export interface LockServerOptions extends ProcessOptions {
  /** The registry for the server's metrics. By default the server creates its own. */
  readonly registry?: Registry;
}

/**
 * Starts a lock server. Resolves once it listens and has replayed its log, without waiting for its peers. On failure it
 * stops everything that it started and throws PhxError CONFIG or LOG_*.
 */
export async function startLockServer(conf: LockConf, options: LockServerOptions): Promise<LockServer> {
  const server = new LockServer(conf, options);
  await server.start();
  return server;
}

/** One replica of the lock service. Create it with `startLockServer`. */
export class LockServer {
  readonly #conf: LockConf;
  readonly #options: LockServerOptions;
  readonly #identity: LockIdentity;
  readonly #configuration: LockConfiguration;
  readonly #service: LockService;
  readonly #replica_metrics: ReplicaMetrics;
  readonly #metrics: LockMetrics;
  #replica: ReplicaServer<LockStateMachine> | null = null;
  #membership: Pick<PaxosNode['membership'], 'configure'> | null = null;

  constructor(conf: LockConf, options: LockServerOptions) {
    this.#conf = conf;
    this.#options = options;
    this.#identity = findIdentity(conf, (line) => options.logger.warn(line));
    this.#replica_metrics = new ReplicaMetrics(options.registry ?? new Registry(), 'lock');
    this.#metrics = new LockMetrics(this.#replica_metrics);
    const { global, files, lock_id } = this.#identity;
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

  /** Starts the replica. Only `startLockServer` calls this. */
  async start(): Promise<void> {
    const configuration = this.#configuration;
    const { identity, replicas, files, lock_id } = this.#identity;
    const { topic } = configuration;
    const starting = ReplicaServer.start<LockStateMachine>(
      {
        service: 'lock',
        cluster: { topic_id: files.info.topic_id, id: lock_id },
        conf: this.#conf,
        identity,
        replicas,
        rpc_addresses: files.locks.find((lock) => lock.lock_id === lock_id)?.addrs ?? [],
        addressOf: (replica) => configuration.addressOf(replica),
        core: coreOptions(topic, identity.groups),
        checkpoints: checkpointOptions(topic, identity.groups),
        mastership: () => configuration.mastership,
        get propose_timeout_ms() {
          return configuration.topic.lock_paxos_propose_timeout_ms;
        },
        body_bytes_max: BODY_BYTES_MAX,
        methods: this.#service.methods,
        metrics: this.#replica_metrics,
        disk_full_method: 'SetString',
        contentsOf: (machine) => ({ keys: sumOverTables(machine, identity.groups, 'size') }),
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

  /** A summary for the startup log line. */
  get description(): string {
    const { bind_ip, port } = this.#conf.server;
    const { files, identity, replicas, lock_id } = this.#identity;
    const replica = `replica ${identity.replica} of ${replicas.length}`;
    return `serves lock ${lock_id} of topic ${files.info.topic_name} on ${formatAddress(bind_ip, port)} (${replica})`;
  }

  /** The port of the admin pages, or null if they are disabled. */
  get admin_port(): number | null {
    return this.#replica?.admin_port ?? null;
  }

  /** The server is healthy until an unrecoverable error, such as a storage failure, stops it. */
  health(): Condition {
    return this.#replica?.health() ?? { ok: false, reason: 'the server is not running' };
  }

  /** The server is ready when it can serve or redirect every request. */
  ready(): Condition {
    return this.#replica?.ready() ?? { ok: false, reason: 'the server is not running' };
  }

  /** Resolves to the commands that start the missing replicas of a new cluster, as lines for the terminal. */
  async advice(): Promise<string[]> {
    return describeMissingPeers('lock', this.#conf.file, (await this.#replica?.missingPeers()) ?? []);
  }

  /** Shuts down gracefully: transfers leadership, finishes in-flight requests and closes the log. */
  async close(): Promise<void> {
    await this.#replica?.close().finally(() => this.#configuration.close());
  }

  /** Stops immediately. As in a crash, writes that are not yet durable may be lost. */
  async halt(): Promise<void> {
    await this.#replica?.halt().finally(() => this.#configuration.close());
  }

  /** Passes the configured replica list to the Paxos membership. */
  #reconfigure(): void {
    this.#membership?.configure(this.#configuration.replicas, this.#configuration.is_listed);
  }

  #status(): Readonly<Record<string, unknown>> {
    const { files, lock_id } = this.#identity;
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
      onBug: fail,
    });
    const pace = new CheckpointPace();
    const checkpoint = async (): Promise<void> => {
      if (!pace.due(performance.now()) && !log.low_on_space) return;
      // The Paxos node reports checkpoint errors through its `onFailure` callback, so they need no catch here.
      if ((await node.checkpoint()) > 0) pace.record(performance.now(), sumOverTables(machine, node.groups, 'bytes'));
    };
    const timer = setInterval(() => void checkpoint(), CHECKPOINT_MS);
    cleaner.start();
    this.#metrics.observe(node.groups, (group) => machine.table(group));
    this.#membership = node.membership;
    // The configuration files may have changed while the server replayed its log.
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

function sumOverTables(machine: LockStateMachine, groups: number, field: 'size' | 'bytes'): number {
  let sum = 0;
  for (let group = 0; group < groups; group += 1) sum += machine.table(group)[field];
  return sum;
}
