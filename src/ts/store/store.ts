/** A replica of a store: the service on its state machine, as a replica runs. */
import { Registry } from 'prom-client';
import type { StoreConf } from '../config/server/server_conf.js';
import type { Condition } from '../ops/admin.js';
import { configMetrics } from '../ops/config_metrics.js';
import { type ProcessOptions, ReplicaServer, type Running } from '../replica/replica_server.js';
import { configStatus } from '../replica/status.js';
import { StoreMembers } from './admin/members.js';
import { OperatorService } from './admin/operator_service.js';
import { StoreConfiguration } from './config/configuration.js';
import { findPlace, type ReplicaPlace } from './config/identity.js';
import { addBodyBytesMax, coreOptions } from './config/paxos_options.js';
import { StoreMetrics } from './metrics.js';
import { RetentionWatch } from './retention/retention_watch.js';
import { StoreService } from './service.js';
import { StoreServing } from './serving.js';
import { StoreStateMachine } from './state/state_machine.js';

/** What a store needs from the process around it. */
export interface StoreOptions extends ProcessOptions {
  /** Takes the store's metrics; a store without one has its own. */
  readonly registry?: Registry;
}

/**
 * Starts a replica; resolves once it listens and has read its log, without waiting for the other replicas. Throws
 * PhxError CONFIG or LOG_*; nothing is left running then.
 */
export async function startStore(conf: StoreConf, options: StoreOptions): Promise<Store> {
  const store = new Store(conf, options);
  await store.start();
  return store;
}

/** A replica; made by `startStore`. */
export class Store {
  readonly #conf: StoreConf;
  readonly #options: StoreOptions;
  readonly #place: ReplicaPlace;
  readonly #configuration: StoreConfiguration;
  readonly #service: StoreService;
  readonly #metrics: StoreMetrics;
  readonly #members: StoreMembers;
  readonly #operators: OperatorService;
  readonly #retention: RetentionWatch;
  #replica: ReplicaServer<StoreStateMachine> | null = null;
  #serving: StoreServing | null = null;
  #running: Running<StoreStateMachine> | null = null;

  constructor(conf: StoreConf, options: StoreOptions) {
    const { logger } = options;
    this.#conf = conf;
    this.#options = options;
    this.#place = findPlace(conf, (line) => logger.warn(line));
    this.#metrics = new StoreMetrics(options.registry ?? new Registry());
    this.#configuration = new StoreConfiguration({
      global: this.#place.global,
      files: this.#place.files,
      own: { ip: conf.server.bind_ip, port: conf.server.port },
      groups: conf.groups,
      logger,
      onChange: () => this.#reconfigure(),
    });
    const view = () => this.#configuration.view;
    configMetrics(this.#metrics.registry, () => this.#configuration.state);
    this.#service = new StoreService({ view: view(), metrics: this.#metrics, logger });
    this.#operators = new OperatorService({
      view,
      status: () => ({ health: this.health(), ready: this.ready(), ...this.#replica?.status() }),
      logger,
    });
    this.#retention = new RetentionWatch(logger, this.#metrics.registry);
    this.#members = new StoreMembers(view);
  }

  /** See `startStore`. Called once. */
  async start(): Promise<void> {
    const configuration = this.#configuration;
    const { identity, replicas } = this.#place;
    try {
      this.#replica = await ReplicaServer.start<StoreStateMachine>(
        {
          service: 'store',
          cluster: { topic_id: this.#place.files.info.topic_id, id: this.#place.store_id },
          conf: this.#conf,
          identity,
          replicas,
          core: coreOptions(configuration.topic, identity.groups),
          checkpoints: configuration.liveCheckpointOptions(),
          mastership: () => configuration.mastership,
          get propose_timeout_ms() {
            return configuration.topic.store_paxos_propose_timeout_ms;
          },
          body_bytes_max: addBodyBytesMax(configuration.topic.items_byte_size_limit),
          methods: {
            ...this.#service.methods,
            ...this.#operators.methods,
            Members: (body) => this.#members.answer(body),
          },
          metrics: this.#metrics.replica,
          refused_when_full: 'Adds of new items',
          without_master: 'nothing is added or handed out',
          newMachine: () => new StoreStateMachine(identity.groups),
          contentsOf: (machine) => `${itemsOf(machine)} items`,
          serve: (running) => this.#serve(running),
          status: () => this.#status(),
        },
        this.#options,
      );
    } catch (error) {
      configuration.close();
      throw error;
    }
  }

  /** What it does, for people. */
  get description(): string {
    const { bind_ip, port } = this.#conf.server;
    const { files, identity, replicas, store_id } = this.#place;
    const replica = `replica ${identity.replica} of ${replicas.length}`;
    return `serves store ${store_id} of topic ${files.info.topic_name} on ${bind_ip}:${port} (${replica})`;
  }

  /** Port of the admin pages, null if there are none. */
  get admin_port(): number | null {
    return this.#replica?.admin_port ?? null;
  }

  /** Acknowledgements that are not replicated yet. */
  get cursors_waiting(): number {
    return this.#serving?.cursors_waiting ?? 0;
  }

  /** Whether the storage works. */
  health(): Condition {
    return this.#replica?.health() ?? { ok: true, reason: '' };
  }

  /** Whether it can serve, or says who does: it may vote, and every Paxos group has a master. */
  ready(): Condition {
    return this.#replica?.ready() ?? { ok: false, reason: 'the log is being read' };
  }

  /**
   * Stops: replicates acknowledgements, hands the leadership of its groups over, finishes the requests in work, closes the
   * log.
   */
  async close(): Promise<void> {
    try {
      await this.#replica?.close();
    } finally {
      this.#configuration.close();
    }
  }

  /** Stops at once: what is not durable yet is given up, as in a crash. */
  async halt(): Promise<void> {
    try {
      await this.#replica?.halt();
    } finally {
      this.#configuration.close();
    }
  }

  #serve(running: Running<StoreStateMachine>): StoreServing {
    const serving = new StoreServing(running, {
      server: this.#conf.server,
      configuration: this.#configuration,
      metrics: this.#metrics,
      members: this.#members,
      retention: this.#retention,
      logger: this.#options.logger,
    });
    this.#serving = serving;
    this.#running = running;
    // The files may have changed while the log was read.
    this.#reconfigure();
    const { node, leader_transfers } = running;
    this.#operators.serve({ groups: node.groups, mastership: (group) => node.mastership(group), leader_transfers });
    this.#service.serve(serving.replication);
    return serving;
  }

  /** A changed configuration is at work. */
  #reconfigure(): void {
    this.#service.view = this.#configuration.view;
    const { replicas, is_listed } = this.#configuration;
    this.#running?.node.membership.configure(replicas, is_listed);
  }

  #status(): Readonly<Record<string, unknown>> {
    const { files, store_id } = this.#place;
    const topic = { topic_id: files.info.topic_id, topic_name: files.info.topic_name };
    return { ...topic, store_id, config: configStatus(this.#configuration.state), ...this.#serving?.status() };
  }
}

function itemsOf(machine: StoreStateMachine): number {
  let items = 0;
  for (const { index } of machine.queues()) items += index.items;
  return items;
}
