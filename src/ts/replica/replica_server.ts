/**
 * This folder holds the server code that stores and lock servers share: startup and shutdown, configuration reloads,
 * leader balancing, metrics and the status page. Each service supplies its state machine and RPC methods.
 */

import { join, resolve } from 'node:path';
import { performance } from 'node:perf_hooks';
import type { LogFields, Logger } from '../common/diagnostics/logger.js';
import { diskSpace } from '../common/files/disk.js';
import { formatAddress } from '../common/net/address.js';
import { Credentials } from '../common/net/credentials.js';
import { FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN } from '../common/queue_api/feature_levels.js';
import { PROCESS_ENVIRONMENT } from '../common/time/environment.js';
import { every } from '../common/time/periodic.js';
import { errorStack, ignoreFailure, isCorruption, PhxError } from '../errors.js';
import { AdminServer, type Condition } from '../ops/admin.js';
import { tlsMetrics } from '../ops/tls_metrics.js';
import { bindFolder, type Identity } from '../paxos/bootstrap/identity.js';
import type { CheckpointOptions } from '../paxos/checkpoint/checkpointer.js';
import type { CoreOptions } from '../paxos/core/types.js';
import type { LeaderTransfers } from '../paxos/driver/leader_transfers.js';
import { PaxosNode } from '../paxos/node.js';
import type { Replica, StateMachine } from '../paxos/replicated_log.js';
import { AppendTimer } from '../paxos/storage/append_timer.js';
import { RECENT_ADDRESSES_FILE } from '../paxos/transport/recent_addresses.js';
import { RetCode } from '../protocol/ret_code.js';
import { type RpcAddress, RpcClient } from '../rpc/client/client.js';
import { LARGE_REPLY_LIMITS } from '../rpc/limits.js';
import { ORIGINAL_METHODS } from '../rpc/server/access.js';
import { type RpcMethod, RpcServer } from '../rpc/server/server.js';
import type { LogEngine } from '../wal/engine.js';
import type { openLog } from '../wal/open.js';
import type { LogRepair } from '../wal/repair/log_repair.js';
import { BackupSessions } from './backup_method.js';
import { scaledBudget, scaledPaxosOptions } from './buffer_limits.js';
import { LeaderBalancer } from './leadership/balancer.js';
import { DiskWatch } from './leadership/disk_watch.js';
import { DistanceWatch } from './leadership/distance_watch.js';
import { LinkWatch } from './leadership/link_watch.js';
import { groupList, MasterWatch } from './leadership/master_watch.js';
import { mastersView, NoMasterLog } from './leadership/no_master.js';
import { ParkedRequests } from './leadership/parked_requests.js';
import type { MastershipRules } from './leadership/preferred_leader.js';
import { type ShutdownOptions, shutDownGracefully, transferAllGroups } from './leadership/shutdown.js';
import { isLogOf } from './log_owner.js';
import type { ReplicaMetrics } from './metrics.js';
import { type MissingPeer, missingPeers, runningReplicas } from './running_peers.js';
import { type ReplicaSettings, sharesPort } from './settings.js';
import { replicaStatus } from './status.js';
import { answerUpgrade, type ClusterId } from './upgrade_method.js';
import { LOG_FOLDER, LogDirectory, makeDataFolder } from './wal/log_directory.js';
import { LogPresence } from './wal/log_presence.js';
import { openReplicaLog, replicaLogRepair } from './wal/open_log.js';
import { observeRepair } from './wal/repair_metrics.js';

/** How often the replica checks masters, leader balance, round-trip times, disk space and the log's files. */
const POLL_MS = 1_000;
/** How often a leader looks for voters that have stopped responding. */
const LINK_POLL_MS = 300;
/** With less room in its log, a replica is not ready. */
const READY_ROOM_BYTES_MIN = 1024 * 1024;
/** How long in-flight requests may run during shutdown. Proposals have their own, usually shorter, timeout. */
const CLOSE_GRACE_MS = 3_000;

/** The options that the hosting process passes to a replica. */
export interface ProcessOptions {
  readonly logger: Logger;
  /** Opens the write-ahead log. Tests substitute a function that injects failures. */
  readonly openLog?: typeof openLog;
  /** Lets a new cluster bootstrap with only a majority of its replicas. */
  readonly form_with_majority?: boolean;
  /** Forbids bootstrapping, because the cluster is known to exist. */
  readonly joins_only?: boolean;
  /** The highest feature level at which a new cluster may start. */
  readonly initial_level_max?: number | undefined;
  /** Says that the operator cannot configure the master's lease, so no log line should advise that. */
  readonly has_fixed_lease?: boolean;
  /** The port to listen on, if the peers reach it under another number, as through a container's port mapping. */
  readonly listen_port?: number | undefined;
  /** Makes the start reject with an AbortError instead of waiting for the replica's host name to resolve. */
  readonly signal?: AbortSignal | undefined;
  /** Called once, after the replica has stopped because of an unrecoverable error. The process must then exit. */
  readonly onFatal: (error: unknown) => void;
}

/** The service-specific half of a replica, supplied by the store or the lock server. */
export interface ServiceParts<Machine extends StateMachine> {
  readonly service: 'store' | 'lock';
  readonly cluster: ClusterId;
  readonly conf: ReplicaSettings;
  readonly identity: Identity;
  readonly replicas: readonly Replica[];
  /** The RPC addresses of `replicas`. */
  readonly rpc_addresses: readonly RpcAddress[];
  /** Returns the RPC address of a replica in the current configuration, or null. */
  readonly addressOf: (replica: Replica) => RpcAddress | null;
  readonly core: CoreOptions;
  readonly checkpoints: CheckpointOptions;
  /** Returns the leader balancing rules of the current configuration. */
  readonly mastership: () => MastershipRules;
  /**
   * This property is read for each proposal, so a service can define it as a getter that follows configuration reloads.
   */
  readonly propose_timeout_ms: number;
  /**
   * The result of `bufferScale` for the replica's memory.
   * @default 1
   */
  readonly buffer_scale?: number;
  readonly body_bytes_max: number;
  /** Replaces `body_bytes_max` for the methods that it names. */
  readonly body_bytes_max_by_method?: Readonly<Record<string, number>>;
  readonly methods: Readonly<Record<string, RpcMethod>>;
  readonly metrics: ReplicaMetrics;
  /** The RPC method that is refused while a majority of the disks is full. Used as a log field. */
  readonly disk_full_method: string;
  /** Creates an empty state machine. */
  readonly newMachine: () => Machine;
  /**
   * Summarizes the state machine, as fields of the message that is logged after the write-ahead log has been replayed.
   */
  readonly contentsOf: (machine: Machine) => LogFields;
  /** Starts serving requests. Called after the log has been replayed. */
  readonly serve: (running: Running<Machine>) => Serving;
  /** Returns the service's own keys of `/status`. */
  readonly status: () => Readonly<Record<string, unknown>>;
}

/** The components of a replica that has replayed its log. */
export interface Running<Machine extends StateMachine> {
  readonly node: PaxosNode;
  readonly log: LogEngine;
  readonly machine: Machine;
  /** Transfers leadership, calling `Serving.beforeTransfer` first. */
  readonly leader_transfers: Pick<LeaderTransfers, 'transfer' | 'successors'>;
  /** Stops the replica after an unrecoverable error and asks the process to exit. */
  readonly fail: (error: unknown) => void;
}

/** The hooks through which a replica informs a running service, and winds it down. */
export interface Serving {
  /** Called with the time of each mark that a backup follower reports as stored. */
  noteStoredMark?(stored_ms: number): void;
  /** Finishes the work that only a master can do. Called before each leadership transfer. */
  beforeTransfer(): Promise<void>;
  /** Answers all long-polling requests. */
  release(): void;
  /** Stops the service's timers. If `graceful`, it first finishes the work in flight. */
  stop(graceful: boolean): Promise<void>;
}

/** Runs one replica. It starts the data folder, admin pages, log, RPC server and Paxos node, and stops them again. */
export class ReplicaServer<Machine extends StateMachine> {
  readonly #parts: ServiceParts<Machine>;
  readonly #options: ProcessOptions;
  readonly #logs: LogDirectory;
  readonly #no_master: NoMasterLog;
  readonly #repair: LogRepair;
  readonly #backups: BackupSessions;
  readonly #append_timer = new AppendTimer(PROCESS_ENVIRONMENT);
  /** Stop functions in startup order. Shutdown calls them in reverse. */
  readonly #stops: ((graceful: boolean) => Promise<void>)[] = [];
  #rpc: RpcServer | null = null;
  #admin: AdminServer | null = null;
  #watch: MasterWatch | null = null;
  #running: Running<Machine> | null = null;
  #serving: Serving | null = null;
  #balancer: LeaderBalancer | null = null;
  #links: LinkWatch | null = null;
  #disk: DiskWatch | null = null;
  #low_on_space = false;
  #failed: string | null = null;
  #closing: Promise<void> | null = null;

  private constructor(parts: ServiceParts<Machine>, options: ProcessOptions) {
    const { conf, identity, replicas } = parts;
    this.#parts = parts;
    this.#options = options;
    this.#no_master = new NoMasterLog(options.logger);
    this.#backups = new BackupSessions(
      { name: identity.cluster, ...parts.cluster },
      options.logger,
      () => performance.now(),
      {
        freeBytes: () => diskSpace(conf.data_dir)?.free_bytes,
        onStoredMark: (stored_ms) => this.#serving?.noteStoredMark?.(stored_ms),
      },
    );
    this.#repair = replicaLogRepair(conf, identity, options);
    this.#logs = new LogDirectory({
      data_dir: conf.data_dir,
      open: (folder) => openReplicaLog(conf, identity, folder, options, this.#repair),
      // Quarantine replaces a damaged log with an empty one. A single replica has no peer from which to recover the
      // data.
      may_quarantine: conf.set_aside_damage && replicas.length > 1,
      has_peers: replicas.length > 1,
      logger: options.logger,
    });
  }

  /**
   * Starts a replica. Resolves once it listens and has replayed its log, without waiting for its peers. On failure it
   * stops everything that it started and throws PhxError CONFIG or LOG_*.
   */
  static async start<Machine extends StateMachine>(
    parts: ServiceParts<Machine>,
    options: ProcessOptions,
  ): Promise<ReplicaServer<Machine>> {
    const server = new ReplicaServer(parts, options);
    try {
      await server.#start();
    } catch (error) {
      // A shutdown may already be running. Wait for it, then stop the components that were started after it began.
      await server.halt().catch(() => undefined);
      await server.#stopAll(false);
      throw error;
    }
    return server;
  }

  /** The port of the admin pages, or null if they are disabled. */
  get admin_port(): number | null {
    return this.#admin?.port ?? null;
  }

  /** The server of the replica's methods, once it listens. */
  get rpc(): RpcServer | null {
    return this.#rpc;
  }

  /** The replica is healthy until an unrecoverable error, such as a storage failure, stops it. */
  health(): Condition {
    return { ok: this.#failed === null, reason: this.#failed ?? '' };
  }

  /**
   * The replica is ready when it may vote, and has caught up with a master in every Paxos group. It can then serve or
   * redirect, and another replica may stop.
   */
  ready(): Condition {
    if (this.#failed !== null) return this.health();
    if (this.#watch === null || this.#running === null) return { ok: false, reason: 'the log is being read' };
    const { not_ready_reason } = this.#running.node;
    if (not_ready_reason !== '') return { ok: false, reason: `${not_ready_reason}${this.#quarantineNote()}` };
    // A replica that is merely low on space stays ready, because workers must reach it to drain its queues.
    if ((this.#running.log.reserve?.room_bytes ?? Number.POSITIVE_INFINITY) < READY_ROOM_BYTES_MIN) {
      return { ok: false, reason: 'the disk is full, and the log has used up its reserve' };
    }
    const masterless = this.#watch.masterless();
    const reason = masterless.length > 0 ? `${groupList(masterless)} without a master` : this.#running.node.lag_reason;
    return { ok: reason === '', reason };
  }

  /** Resolves to the peers that a new cluster still waits for. */
  async missingPeers(): Promise<MissingPeer[]> {
    if (this.#running?.node.is_bootstrapped) return [];
    return missingPeers(this.#parts.rpc_addresses, this.#parts.identity.replica);
  }

  /** Returns the content of `/status`. */
  status(): Readonly<Record<string, unknown>> {
    const { service, identity, status } = this.#parts;
    const { quarantined } = this.#logs;
    const about = {
      program: `${service}_main`,
      replica: identity.replica,
      log_quarantined: quarantined,
      disk: diskSpace(this.#parts.conf.data_dir),
      slow_disk: this.#disk?.slow_disk ?? null,
    };
    const running = this.#running === null ? {} : replicaStatus(this.#running.node, this.#running.log);
    return { ...about, ...running, ...status() };
  }

  /** Shuts down gracefully: transfers leadership, finishes in-flight requests and closes the log. */
  close(): Promise<void> {
    return this.#stop(true);
  }

  /** Stops immediately. As in a crash, writes that are not yet durable may be lost. */
  halt(): Promise<void> {
    return this.#stop(false);
  }

  /** Stops the replica after an unrecoverable error, then calls `onFatal`. */
  fail(error: unknown): void {
    if (this.#failed !== null) return;
    this.#failed = describeFailure(error);
    this.#options.logger.error({ error: this.#failed }, 'this node stops after a fatal error');
    // Further errors during the halt are ignored; the first error is the one to report.
    const end = (): void => this.#options.onFatal(error);
    this.halt().then(end, end);
  }

  async #start(): Promise<void> {
    const { service, conf, identity, metrics } = this.#parts;
    // Invalid files must stop the server before it spends minutes on its log.
    if (conf.server.tls !== undefined) Credentials.mutual(conf.server.tls);
    tlsMetrics(metrics.registry, 'server', conf.server);
    const section = `${service.charAt(0).toUpperCase()}${service.slice(1)}`;
    await makeDataFolder(conf, section, this.#options.logger);
    if (await bindFolder(conf.data_dir, identity, async () => (await isLogOf(conf.data_dir, identity)) === true)) {
      this.#options.logger.warn({ data_dir: conf.data_dir }, 'rewrote the damaged identity.json; check the disk');
    }
    this.#stops.push(() => this.#logs.close());
    // Replaying the log can take minutes, so the admin pages start first and answer health checks meanwhile.
    await this.#listenAdmin();
    // The port opens at once too, so that no peer takes this replica for absent and bootstraps without it. Clients get
    // NO_MASTER (10105) until a master is known. If both steps fail, the log's error explains more.
    const opening = this.#logs.open();
    const listening = this.#listen();
    await Promise.allSettled([opening, listening]);
    const opened = await opening;
    const rpc = await listening;
    const running = await this.#joinOrQuarantine(opened);
    await this.#logs.markInitialized();
    if (this.#failed !== null) throw new PhxError('LOG_POISONED', this.#failed);
    this.#serve(running, rpc);
  }

  async #listen(): Promise<RpcServer> {
    const { service, cluster, conf, methods, body_bytes_max, body_bytes_max_by_method } = this.#parts;
    const { server } = conf;
    const parked = new ParkedRequests((within_ms) => this.#running?.node.awaitsSuccessor(within_ms) ?? false);
    // The other methods have no C++ clients, and this project's clients retry through a transfer by themselves.
    const original = Object.entries(methods).filter(([name]) => ORIGINAL_METHODS[service].includes(name));
    const rpc = await RpcServer.listen({
      host: server.listen_ip,
      port: this.#options.listen_port ?? server.port,
      shares_port: sharesPort(conf),
      tls: server.tls,
      plain: server.plain,
      service,
      methods: {
        Upgrade: (body) => answerUpgrade(body, cluster, this.#running?.node ?? null),
        Backup: (body) => this.#backups.answer(body, this.#running),
        Reach: async () => (await this.#links?.answer()) ?? { result: RetCode.NO_MASTER, body: [] },
        ...methods,
        ...Object.fromEntries(original.map(([name, method]) => [name, parked.wrap(method)])),
      },
      body_bytes_max_by_method,
      large_reply_limits: scaledBudget(LARGE_REPLY_LIMITS, this.#parts.buffer_scale ?? 1),
      limits: {
        body_bytes_max,
        requests_max: server.requests_max,
        connections_max: server.connections_max,
        idle_timeout_ms: server.socket_timeout_ms,
        request_timeout_ms: server.socket_timeout_ms,
      },
      logger: this.#options.logger,
      signal: this.#options.signal,
      onBug: (error) => this.fail(error),
    });
    this.#rpc = rpc;
    this.#stops.push((graceful) => rpc.close(graceful ? CLOSE_GRACE_MS : 0));
    return rpc;
  }

  async #listenAdmin(): Promise<void> {
    const { conf, metrics } = this.#parts;
    if (conf.admin === null) return;
    const server = await AdminServer.listen({
      host: conf.admin.ip,
      port: conf.admin.port,
      registry: metrics.registry,
      health: () => this.health(),
      ready: () => this.ready(),
      status: () => this.status(),
    });
    this.#admin = server;
    this.#stops.push(() => server.close());
    this.#options.logger.info({ url: `http://${formatAddress(conf.admin.ip, server.port)}/` }, 'serving admin pages');
  }

  /** Starts the Paxos node. If replay finds damage, quarantines the log and starts again with a new one. */
  async #joinOrQuarantine(opened: LogEngine): Promise<Running<Machine>> {
    try {
      return await this.#join(opened);
    } catch (error) {
      if (!isCorruption(error)) throw error;
      // `#join` creates a new state machine, which discards the state replayed from the damaged log.
      return this.#join(await this.#logs.quarantine(error));
    }
  }

  async #join(log: LogEngine): Promise<Running<Machine>> {
    const parts = this.#parts;
    const { identity, replicas, conf, core, checkpoints, newMachine, contentsOf } = parts;
    const { logger, form_with_majority = false, joins_only, initial_level_max } = this.#options;
    const presence = new LogPresence(join(conf.data_dir, LOG_FOLDER));
    // The replay can take minutes, so the files are noted before it. It also deals with those that are missing now.
    await presence.check().catch(ignoreFailure);
    const machine = newMachine();
    const began_ms = performance.now();
    const node = await PaxosNode.start({
      identity,
      replicas,
      listen_host: conf.server.listen_ip,
      shared_listener: sharesPort(conf) ? this.#rpc?.listener : undefined,
      tls: conf.server.tls,
      addresses_file: join(conf.data_dir, RECENT_ADDRESSES_FILE),
      log,
      repair: this.#repair,
      stateMachine: machine,
      ...scaledPaxosOptions(core, parts.buffer_scale ?? 1),
      checkpoints,
      get propose_timeout_ms() {
        return parts.propose_timeout_ms;
      },
      logger,
      observer: parts.metrics.commits,
      append_timer: this.#append_timer,
      level_max: FEATURE_LEVEL_MAX,
      level_min: FEATURE_LEVEL_MIN,
      form_with_majority,
      runningReplicas: () => runningReplicas(parts.rpc_addresses),
      joins_only,
      initial_level_max,
      isPreferredLeader: (group, replica) => parts.mastership().rank(group, replica) === 0,
      onNoMaster: (groups, connected_peers, reason) => this.#logNoMaster(groups, connected_peers, reason),
      onFailure: (error) => this.fail(error),
    });
    const timer = every(POLL_MS, () =>
      presence.check().catch((error: unknown) => {
        // A log that has been closed meanwhile has no lock.
        if (this.#closing === null) this.fail(error);
      }),
    );
    this.#stops.push(() => {
      timer.stop();
      return node.close();
    });
    const took_ms = Math.round(performance.now() - began_ms);
    logger.info({ ...contentsOf(machine), groups: identity.groups, took_ms }, 'replayed the log');
    return { node, log, machine, leader_transfers: this.#transfersOf(node), fail: (error) => this.fail(error) };
  }

  #transfersOf({ leader_transfers }: PaxosNode): Pick<LeaderTransfers, 'transfer' | 'successors'> {
    return {
      successors: (group) => leader_transfers.successors(group),
      transfer: async (group, replica) => {
        await this.#serving?.beforeTransfer();
        return leader_transfers.transfer(group, replica);
      },
    };
  }

  #watchLinks({ node, leader_transfers }: Running<Machine>): LinkWatch {
    const { service, conf, addressOf, metrics } = this.#parts;
    const rpc = new RpcClient({ tls: conf.server.tls });
    const links = new LinkWatch({
      log: node,
      leader_transfers,
      declinesGroups: () => node.lag_reason !== '' || Boolean(this.#disk?.slow_disk),
      appendMs: () => this.#append_timer.read()?.median_ms ?? null,
      async call(peer, method, timeout_ms) {
        const address = addressOf(peer);
        if (address === null) throw new PhxError('CONFIG', `node ${peer.id} has no RPC address`);
        return rpc.call(address, service, method, new Uint8Array(), { timeout_ms });
      },
      now_ms: () => performance.now(),
      logger: this.#options.logger,
      onTransfer: (done) => metrics.countTransfer('link', done),
    });
    const timer = every(LINK_POLL_MS, () => links.poll().catch((error: unknown) => this.fail(error)));
    this.#stops.push(() => {
      timer.stop();
      return rpc.close();
    });
    return links;
  }

  #watchDisk({ node }: Running<Machine>, links: LinkWatch): DiskWatch {
    return new DiskWatch({
      log: node,
      timer: this.#append_timer,
      appendMsOf: (replica) => links.appendMsOf(replica),
      now_ms: () => performance.now(),
      logger: this.#options.logger,
    });
  }

  #createBalancer({ node, leader_transfers }: Running<Machine>, links: LinkWatch, disk: DiskWatch): LeaderBalancer {
    const { mastership, metrics } = this.#parts;
    return new LeaderBalancer({
      log: node,
      leader_transfers,
      rules: mastership,
      isUnfit: async (replica) => node.router.connections?.hasOutdatedName?.(replica) || links.isUnfit(replica),
      fasterPeers: () => disk.faster_peers,
      logger: this.#options.logger,
      now_ms: () => performance.now(),
      onTransfer: (reason, done) => metrics.countTransfer(reason, done),
    });
  }

  #serve(running: Running<Machine>, rpc: RpcServer): void {
    const { service, core, metrics, serve } = this.#parts;
    const { node, log } = running;
    const watch = new MasterWatch(node, this.#options.logger);
    const distances = new DistanceWatch({
      node,
      lease_ms: core.lease_ms,
      lease_key: this.#options.has_fixed_lease === true ? null : `${service}_paxos_master_lease`,
      logger: this.#options.logger,
    });
    this.#watch = watch;
    this.#running = running;
    const serving = serve(running);
    this.#serving = serving;
    this.#links = this.#watchLinks(running);
    const disk = this.#watchDisk(running, this.#links);
    this.#disk = disk;
    const balancer = this.#createBalancer(running, this.#links, disk);
    this.#balancer = balancer;
    const timer = every(POLL_MS, () => {
      watch.check();
      distances.poll();
      this.#watchSpace(log);
      this.#backups.expire(running);
      disk.poll().catch((error: unknown) => this.fail(error));
      balancer.poll().catch((error: unknown) => this.fail(error));
    });
    this.#stops.push(async (graceful) => {
      timer.stop();
      await serving.stop(graceful);
    });
    observeRepair(metrics, this.#repair, node);
    metrics.observe({ node, log, rpc, isQuarantined: () => this.#logs.quarantined !== null });
  }

  #quarantineNote(): string {
    const { quarantined } = this.#logs;
    return quarantined === null ? '' : `; a damaged log was quarantined as ${quarantined}`;
  }

  #watchSpace(log: LogEngine): void {
    if (log.low_on_space === this.#low_on_space) return;
    this.#low_on_space = log.low_on_space;
    const { conf, disk_full_method: method } = this.#parts;
    if (this.#low_on_space) {
      this.#options.logger.error(
        { data_dir: resolve(conf.data_dir), method },
        'disk is full: transferring leadership to nodes with space. While a majority of the disks is full, new data ' +
          'is refused with store_full or -10319. Free some space; the node then recovers by itself. ' +
          'If the disk has space, check whether the process has run out of file descriptors (EMFILE)',
      );
    } else {
      this.#options.logger.info({ method }, 'disk has space again: accepting new data');
    }
  }

  #logNoMaster(groups: readonly number[], connected_peers: number, not_ready_reason: string): void {
    if (this.#running === null) return;
    const { node } = this.#running;
    const is_new = !node.is_bootstrapped && this.#logs.quarantined === null;
    const state = { connected_peers, not_ready_reason, is_new, ...mastersView(node, groups) };
    this.#no_master.report(state, performance.now());
  }

  #stop(graceful: boolean): Promise<void> {
    this.#closing ??= this.#stopAll(graceful);
    return this.#closing;
  }

  #shutdown(): ShutdownOptions {
    return {
      beforeTransfer: async () => {
        await this.#balancer?.close();
        await this.#links?.close();
        await this.#serving?.beforeTransfer();
      },
      leader_transfers: this.#running?.node.leader_transfers ?? null,
      rpc: this.#rpc,
      has_peers: (this.#running?.node ?? this.#parts).replicas.length > 1,
      now_ms: () => performance.now(),
    };
  }

  async #stopAll(graceful: boolean): Promise<void> {
    // In-flight requests need all other components, so the RPC server closes first and the rest in reverse order.
    const failures: unknown[] = [];
    const shutdown = graceful && this.#failed === null ? this.#shutdown() : null;
    if (shutdown !== null) await shutDownGracefully(shutdown).catch((error: unknown) => failures.push(error));
    this.#serving?.release();
    await this.#rpc?.close(graceful ? CLOSE_GRACE_MS : 0);
    if (shutdown !== null) await transferAllGroups(shutdown).catch((error: unknown) => failures.push(error));
    for (let stop = this.#stops.pop(); stop !== undefined; stop = this.#stops.pop()) {
      await stop(graceful).catch((error: unknown) => failures.push(error));
    }
    if (failures.length > 0) throw failures[0];
  }
}

function describeFailure(error: unknown): string {
  if (error instanceof PhxError) return `${error.code}: ${error.message}`;
  return errorStack(error);
}
