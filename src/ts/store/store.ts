/**
 * The store is the replicated service that holds the queues. This file assembles one replica from its state machine
 * (host/state/), its RPC methods (service.ts, host/admin/) and its background work (serving.ts).
 */
import { Registry } from 'prom-client';
import { formatAddress } from '../common/net/address.js';
import { LONG_TASKS } from '../common/throttling/turn_budget.js';
import type { Condition } from '../ops/admin.js';
import { configMetrics } from '../ops/config_metrics.js';
import type { Identity } from '../paxos/bootstrap/identity.js';
import { bufferScale } from '../replica/buffer_limits.js';
import { type ProcessOptions, ReplicaServer, type Running } from '../replica/replica_server.js';
import type { MissingPeer } from '../replica/running_peers.js';
import type { ReplicaSettings } from '../replica/settings.js';
import { configStatus } from '../replica/status.js';
import type { RpcMethod } from '../rpc/server/server.js';
import type { OwnStore } from '../store_client/queues/connection/direct_calls.js';
import { MembersService } from './host/admin/members.js';
import { OperatorService } from './host/admin/operator_service.js';
import { StoreConfiguration } from './host/config/configuration.js';
import { addBodyBytesMax, coreOptions } from './host/config/paxos_options.js';
import type { OpenSettings, StoreIds } from './host/config/settings.js';
import { machineMemoryBytes } from './host/memory/limits.js';
import { QueueService, SEND_BODY_BYTES_MAX } from './host/service.js';
import { StoreStateMachine } from './host/state/state_machine.js';
import { StoreMetrics } from './metrics.js';
import { indexedItems, RetentionWatch } from './numbered/retention/retention_watch.js';
import { StoreService } from './service.js';
import { StoreServing } from './serving.js';

/** Says which replica of which store to run. */
export interface StoreDefinition extends StoreIds {
  /** The cluster, the replica number and the number of Paxos groups. The data folder records them for good. */
  readonly identity: Identity;
  /** The name of the topic, for the status page. */
  readonly topic_name: string;
  /** The replica's ports and data folder. */
  readonly replica: ReplicaSettings;
  /** Supplies what may change while the store runs: its members, the other stores, its limits and its pubs. */
  readonly openSettings: OpenSettings;
}

/** Options of {@link startStore}. */
export interface StoreOptions extends StoreDefinition, ProcessOptions {
  /**
   * The registry for the store's metrics.
   * @default a new registry
   */
  readonly registry?: Registry;
  /**
   * The memory that the process may use, which limits the state of named queues.
   * @default the limit of the container, or else the memory of the machine
   */
  readonly memory_bytes?: number | undefined;
  /** Further RPC methods. */
  readonly methods?: Readonly<Record<string, RpcMethod>>;
  /** Further fields of the status page. */
  readonly status?: () => Readonly<Record<string, unknown>>;
  /** Called once the log has been replayed. */
  readonly onRunning?: (running: Running<StoreStateMachine>) => void;
}

/**
 * Starts a store replica. Resolves once it listens and has recovered its log, without waiting for its peers. Rejects
 * with PhxError CONFIG or LOG_*, and leaves nothing running in that case.
 */
export async function startStore(options: StoreOptions): Promise<Store> {
  const store = new Store(options);
  await store.start();
  return store;
}

/** One replica of a store. Create it with {@link startStore}. */
export class Store {
  readonly #options: StoreOptions;
  readonly #configuration: StoreConfiguration;
  readonly #service: StoreService;
  readonly #memory_bytes: number;
  readonly #queues: QueueService;
  readonly #metrics: StoreMetrics;
  readonly #members: MembersService;
  readonly #operators: OperatorService;
  readonly #retention: RetentionWatch;
  #replica: ReplicaServer<StoreStateMachine> | null = null;
  #serving: StoreServing | null = null;
  #running: Running<StoreStateMachine> | null = null;
  #direct: OwnStore | undefined;

  constructor(options: StoreOptions) {
    const { logger, topic_id, store_id } = options;
    this.#options = options;
    this.#memory_bytes = options.memory_bytes ?? machineMemoryBytes();
    this.#metrics = new StoreMetrics(options.registry ?? new Registry());
    this.#configuration = new StoreConfiguration({
      openSettings: options.openSettings,
      ids: { topic_id, store_id },
      groups: options.identity.groups,
      onChange: () => this.#reconfigure(),
    });
    const view = () => this.#configuration.view;
    configMetrics(this.#metrics.registry, () => this.#configuration.reloads);
    this.#service = new StoreService({ view: view(), metrics: this.#metrics, logger });
    this.#queues = new QueueService(
      (...call) => this.#metrics.replica.answered(...call),
      () => LONG_TASKS.laterTurn(),
      bufferScale(this.#memory_bytes),
    );
    this.#operators = new OperatorService({
      view,
      status: () => ({ health: this.health(), ready: this.ready(), ...this.#replica?.status() }),
      logger,
    });
    this.#retention = new RetentionWatch(logger, this.#metrics.registry);
    this.#members = new MembersService(view);
  }

  /** Called once, by {@link startStore}. */
  async start(): Promise<void> {
    const configuration = this.#configuration;
    const { identity, topic_id, store_id, replica, methods } = this.#options;
    const { replicas, settings, tuning } = configuration;
    try {
      this.#replica = await ReplicaServer.start<StoreStateMachine>(
        {
          service: 'store',
          cluster: { topic_id, id: store_id },
          conf: replica,
          identity,
          replicas,
          rpc_addresses: settings.members.map(({ host, port }) => ({ ip: host, port })),
          addressOf: (peer) => configuration.view.addressOf(peer),
          core: coreOptions(tuning, identity.groups),
          checkpoints: configuration.liveCheckpointOptions(),
          mastership: () => configuration.mastership,
          get propose_timeout_ms() {
            return configuration.tuning.propose_timeout_ms;
          },
          buffer_scale: bufferScale(this.#memory_bytes),
          body_bytes_max: addBodyBytesMax(tuning.add_bytes_max),
          body_bytes_max_by_method: {
            Send: SEND_BODY_BYTES_MAX,
            SendControls: SEND_BODY_BYTES_MAX,
            Settle: SEND_BODY_BYTES_MAX,
            MoveStep: SEND_BODY_BYTES_MAX,
          },
          methods: {
            ...this.#service.methods,
            ...this.#queues.methods,
            ...this.#operators.methods,
            Members: (body) => this.#members.answer(body),
            ...methods,
          },
          metrics: this.#metrics.replica,
          disk_full_method: 'Add',
          newMachine: () => new StoreStateMachine(identity.groups),
          contentsOf: (machine) => ({ items: indexedItems(machine) }),
          serve: (running) => this.#serve(running),
          status: () => this.#status(),
        },
        this.#options,
      );
    } catch (error) {
      configuration.close();
      throw error;
    }
    const { bind_ip: ip, port } = replica.server;
    const { rpc } = this.#replica;
    if (rpc !== null) this.#direct = this.#queues.direct(rpc, { ip, port, paxos_port: port });
  }

  /** The methods of named queues, for a gateway on the same thread. */
  get direct(): OwnStore | undefined {
    return this.#direct;
  }

  /** See `NamedQueues.catchUp`. */
  async catchUp(jump_ms: number): Promise<void> {
    await this.#serving?.named_queues.catchUp(jump_ms);
  }

  /** The text that follows "store_main" in the line that is logged at start-up. */
  get description(): string {
    const { bind_ip, port } = this.#options.replica.server;
    const { identity, store_id, topic_name } = this.#options;
    const { replicas } = this.#configuration;
    const replica = `replica ${identity.replica} of ${replicas.length}`;
    return `serves store ${store_id} of topic ${topic_name} on ${formatAddress(bind_ip, port)} (${replica})`;
  }

  /** The port of the admin HTTP server, or null if it is disabled. */
  get admin_port(): number | null {
    return this.#replica?.admin_port ?? null;
  }

  /** Number of acknowledged cursors that are not replicated yet. */
  get cursors_waiting(): number {
    return this.#serving?.cursors_waiting ?? 0;
  }

  /** Whether the storage works. */
  health(): Condition {
    return this.#replica?.health() ?? { ok: true, reason: '' };
  }

  /** Whether this replica can serve or redirect every request: it may vote, and every Paxos group has a master. */
  ready(): Condition {
    return this.#replica?.ready() ?? { ok: false, reason: 'the log is being read' };
  }

  /** Resolves to the peers that a new cluster still waits for. */
  async missingPeers(): Promise<MissingPeer[]> {
    return this.#replica?.missingPeers() ?? [];
  }

  /**
   * Shuts down gracefully: replicates acknowledgements, transfers leadership, finishes the requests in flight and
   * closes the log.
   */
  async close(): Promise<void> {
    try {
      await this.#replica?.close();
    } finally {
      this.#configuration.close();
    }
  }

  /** Stops at once. Data that is not durable yet is lost, as in a crash. */
  async halt(): Promise<void> {
    try {
      await this.#replica?.halt();
    } finally {
      this.#configuration.close();
    }
  }

  #serve(running: Running<StoreStateMachine>): StoreServing {
    const serving = new StoreServing(running, {
      server: this.#options.replica.server,
      data_dir: this.#options.replica.data_dir,
      memory_bytes: this.#memory_bytes,
      configuration: this.#configuration,
      metrics: this.#metrics,
      members: this.#members,
      retention: this.#retention,
      ownStore: () => this.#direct,
      logger: this.#options.logger,
    });
    this.#serving = serving;
    this.#running = running;
    // The configuration may have changed during log recovery.
    this.#reconfigure();
    const { node, leader_transfers } = running;
    this.#operators.serve({ groups: node.groups, mastership: (group) => node.mastership(group), leader_transfers });
    this.#service.serve(serving.replication);
    this.#queues.serve(serving.named_queues);
    this.#options.onRunning?.(running);
    return serving;
  }

  /** Applies the current configuration. */
  #reconfigure(): void {
    this.#service.view = this.#configuration.view;
    const { replicas, settings } = this.#configuration;
    this.#running?.node.membership.configure(replicas, settings.is_listed);
  }

  #status(): Readonly<Record<string, unknown>> {
    const { topic_id, topic_name, store_id } = this.#options;
    const config = configStatus(this.#configuration.reloads);
    return { topic_id, topic_name, store_id, config, ...this.#options.status?.(), ...this.#serving?.status() };
  }
}
