/**
 * What runs in the process of every replica of a replicated service, put together, started and stopped in order: data folder,
 * log, requests, admin pages, Paxos. The service brings its state machine and its methods.
 */

import { resolve } from 'node:path';
import { performance } from 'node:perf_hooks';
import type { Logger } from '../common/logger.js';
import type { ReplicaConf } from '../config/server/server_conf.js';
import { PhxError } from '../errors.js';
import { AdminServer, type Condition } from '../ops/admin.js';
import { claimFolder, type Identity } from '../paxos/bootstrap/identity.js';
import type { CheckpointOptions } from '../paxos/checkpoint/checkpointer.js';
import type { CoreOptions } from '../paxos/core/types.js';
import type { LeaderTransfers } from '../paxos/driver/leader_transfers.js';
import { FEATURE_LEVEL_MAX } from '../paxos/features/levels.js';
import { PaxosNode } from '../paxos/node.js';
import type { Replica, StateMachine } from '../paxos/replicated_log.js';
import type { RpcService } from '../rpc/envelope.js';
import { type RpcMethod, RpcServer } from '../rpc/server/server.js';
import type { LogEngine } from '../wal/engine.js';
import type { openLog } from '../wal/open.js';
import type { LogRepair } from '../wal/repair/log_repair.js';
import { MastershipKeeper } from './leadership/balancer.js';
import { DistanceWatch } from './leadership/distance_watch.js';
import { groupList, MasterWatch } from './leadership/master_watch.js';
import { mastersView, NoMasterLog } from './leadership/no_master.js';
import type { MastershipRules } from './leadership/preferred_leader.js';
import { type DepartureParts, depart, leadNothing } from './leadership/shutdown.js';
import type { ReplicaMetrics } from './metrics.js';
import { replicaStatus } from './status.js';
import { answerUpgrade, type ClusterId } from './upgrade_method.js';
import { makeDataFolder } from './wal/data_folder.js';
import { isDamage, LogHome } from './wal/log_directory.js';
import { openReplicaLog, replicaLogRepair } from './wal/open_log.js';
import { observeRepair } from './wal/repair_metrics.js';

/** How often it looks who leads, who is better placed to, how far the others are, and whether the disk has room. */
const LOOK_MS = 1_000;
/** How long requests in work may take once the replica stops; a proposal has its own, usually shorter limit. */
const CLOSE_GRACE_MS = 3_000;

/** What a replica needs from the process around it. */
export interface ProcessOptions {
  readonly logger: Logger;
  /** Opens the log; tests put a failing one in its place. */
  readonly openLog?: typeof openLog;
  /** A new cluster forms with a majority of its replicas. */
  readonly form_with_majority?: boolean;
  /** Asked from time to time of each Paxos group that this replica leads: true hands it over to another replica. */
  readonly shouldDropMaster?: (group: number) => boolean;
  /** The replica cannot keep its promises any more and stopped answering: the process has to end. Called once. */
  readonly onFatal: (error: unknown) => void;
}

/** What a service is made of, to run as a replica. */
export interface ServiceParts<Machine extends StateMachine> {
  readonly service: RpcService;
  readonly cluster: ClusterId;
  readonly conf: ReplicaConf;
  readonly identity: Identity;
  readonly replicas: readonly Replica[];
  readonly core: CoreOptions;
  readonly checkpoints: CheckpointOptions;
  /** Who should lead which Paxos group, as it is now. */
  readonly mastership: () => MastershipRules;
  /** Read for each proposal. */
  readonly propose_timeout_ms: number;
  readonly body_bytes_max: number;
  readonly methods: Readonly<Record<string, RpcMethod>>;
  readonly metrics: ReplicaMetrics;
  /** Requests that are refused while the disk is full, for people. */
  readonly refused_when_full: string;
  /** What is not done while there is no master, for people. */
  readonly without_master: string;
  /** A state machine that knows nothing yet. */
  readonly newMachine: () => Machine;
  /** What was read of the log, for people. */
  readonly contentsOf: (machine: Machine) => string;
  /** Begins to serve. */
  readonly serve: (running: Running<Machine>) => Serving;
  /** What the service adds to the page `/status`. */
  readonly status: () => Readonly<Record<string, unknown>>;
}

/** The parts of a replica that has read its log. */
export interface Running<Machine extends StateMachine> {
  readonly node: PaxosNode;
  readonly log: LogEngine;
  readonly machine: Machine;
  /** Hands leadership over, after what only a master can do. */
  readonly leader_transfers: Pick<LeaderTransfers, 'transfer' | 'successors'>;
  /** The replica cannot go on: stops, and has the process ended. */
  readonly fail: (error: unknown) => void;
}

/** A service that serves, on its way out. */
export interface Serving {
  /** Does what only a master can do: leadership goes to others now. Called before each hand-over. */
  beforeTransfer(): Promise<void>;
  /** Answers requests that wait for something to happen. */
  release(): void;
  /** Ends its timers. `graceful`: finishes what it has begun. */
  stop(graceful: boolean): Promise<void>;
}

/** See the head of this file. */
export class ReplicaServer<Machine extends StateMachine> {
  readonly #parts: ServiceParts<Machine>;
  readonly #options: ProcessOptions;
  readonly #logs: LogHome;
  readonly #no_master: NoMasterLog;
  readonly #repair: LogRepair;
  /** What was started, in this order; `close` goes backwards. */
  readonly #stops: ((graceful: boolean) => Promise<void>)[] = [];
  #rpc: RpcServer | null = null;
  #admin: AdminServer | null = null;
  #watch: MasterWatch | null = null;
  #running: Running<Machine> | null = null;
  #serving: Serving | null = null;
  #mastership: MastershipKeeper | null = null;
  #low_on_space = false;
  #failed: string | null = null;
  #closing: Promise<void> | null = null;

  private constructor(parts: ServiceParts<Machine>, options: ProcessOptions) {
    const { conf, identity, replicas } = parts;
    this.#parts = parts;
    this.#options = options;
    this.#no_master = new NoMasterLog(options.logger);
    this.#repair = replicaLogRepair(conf, identity, options);
    this.#logs = new LogHome({
      data_dir: conf.data_dir,
      open: (folder) => openReplicaLog(conf, identity, folder, options, this.#repair),
      // Alone it has nobody from whom to learn what was lost.
      may_set_aside: conf.set_aside_damage && replicas.length > 1,
      logger: options.logger,
    });
  }

  /**
   * Starts a replica; resolves once it listens and has read its log, without waiting for the other replicas. Throws
   * PhxError CONFIG or LOG_*; nothing is left running then.
   */
  static async start<Machine extends StateMachine>(
    parts: ServiceParts<Machine>,
    options: ProcessOptions,
  ): Promise<ReplicaServer<Machine>> {
    const server = new ReplicaServer(parts, options);
    try {
      await server.#start();
    } catch (error) {
      // What stops it already may not be done; what was started after that is left to end.
      await server.halt().catch(() => undefined);
      await server.#stopAll(false);
      throw error;
    }
    return server;
  }

  /** Port of the admin pages, null if there are none. */
  get admin_port(): number | null {
    return this.#admin?.port ?? null;
  }

  /** Whether the storage works. */
  health(): Condition {
    return { ok: this.#failed === null, reason: this.#failed ?? '' };
  }

  /** Whether it can serve, or says who does: it may vote, and every Paxos group has a master. */
  ready(): Condition {
    if (this.#failed !== null) return this.health();
    if (this.#watch === null || this.#running === null) return { ok: false, reason: 'the log is being read' };
    const { not_ready_reason: obstacle } = this.#running.node;
    if (obstacle !== '') return { ok: false, reason: `${obstacle}${this.#setAsideNote()}` };
    const masterless = this.#watch.masterless();
    if (masterless.length === 0) return { ok: true, reason: '' };
    return { ok: false, reason: `${groupList(masterless)} without a master` };
  }

  /** What it does now; see status.ts. */
  status(): Readonly<Record<string, unknown>> {
    const { service, identity, status } = this.#parts;
    const about = { program: `${service}_main`, replica: identity.replica, log_set_aside: this.#logs.set_aside };
    const running = this.#running === null ? {} : replicaStatus(this.#running.node, this.#running.log);
    return { ...about, ...running, ...status() };
  }

  /** Stops: hands the leadership of its groups over, finishes the requests in work, closes the log. */
  close(): Promise<void> {
    return this.#stop(true);
  }

  /** Stops at once: what is not durable yet is given up, as in a crash. */
  halt(): Promise<void> {
    return this.#stop(false);
  }

  /** The replica cannot go on: stops, and has the process ended. */
  fail(error: unknown): void {
    if (this.#failed !== null) return;
    const what = error instanceof PhxError ? `${error.code}: ${error.message}` : describeDefect(error);
    this.#failed = what;
    this.#options.logger.error(`${what}; this replica stops`);
    // What else fails while it stops changes nothing any more.
    const end = (): void => this.#options.onFatal(error);
    this.halt().then(end, end);
  }

  async #start(): Promise<void> {
    const { service, conf, identity, metrics } = this.#parts;
    this.#stops.push(async () => metrics.close());
    const section = `${service.charAt(0).toUpperCase()}${service.slice(1)}`;
    await makeDataFolder(conf, section, (line) => this.#options.logger.info(line));
    await claimFolder(conf.data_dir, identity);
    this.#stops.push(() => this.#logs.close());
    // Before the log is read, which may take minutes: whoever looks after the process sees that it lives.
    await this.#listenAdmin();
    const opened = await this.#logs.open();
    // From here on clients get an answer: 10105 until a master is known.
    const rpc = await this.#listen();
    const running = await this.#joinAnyhow(opened);
    if (this.#failed !== null) throw new PhxError('LOG_POISONED', this.#failed);
    this.#serve(running, rpc);
  }

  async #listen(): Promise<RpcServer> {
    const { service, cluster, conf, methods, body_bytes_max } = this.#parts;
    const { server } = conf;
    const rpc = await RpcServer.listen({
      host: server.listen_ip,
      port: server.port,
      service,
      methods: { Upgrade: (body) => answerUpgrade(body, cluster, this.#running?.node ?? null), ...methods },
      limits: {
        body_bytes_max,
        requests_max: server.requests_max,
        connections_max: server.connections_max,
        idle_timeout_ms: server.socket_timeout_ms,
        request_timeout_ms: server.socket_timeout_ms,
      },
      logger: this.#options.logger,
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
    this.#options.logger.info(`admin pages on http://${conf.admin.ip}:${server.port}/`);
  }

  /** Joins; with another log if it turns out that this one is damaged. */
  async #joinAnyhow(opened: LogEngine): Promise<Running<Machine>> {
    try {
      return await this.#join(opened);
    } catch (error) {
      if (!isDamage(error)) throw error;
      // What was read of the damaged one is forgotten.
      return this.#join(await this.#logs.setAside(error));
    }
  }

  async #join(log: LogEngine): Promise<Running<Machine>> {
    const parts = this.#parts;
    const { identity, replicas, conf, core, checkpoints, newMachine, contentsOf } = parts;
    const { logger, form_with_majority = false } = this.#options;
    const machine = newMachine();
    const began_ms = performance.now();
    const node = await PaxosNode.start({
      identity,
      replicas,
      listen_host: conf.server.listen_ip,
      log,
      repair: this.#repair,
      stateMachine: machine,
      core,
      checkpoints,
      get propose_timeout_ms() {
        return parts.propose_timeout_ms;
      },
      logger,
      level_max: FEATURE_LEVEL_MAX,
      form_with_majority,
      onNoMaster: (groups, connected_peers, obstacle) => this.#sayNoMaster(groups, connected_peers, obstacle),
      onFailure: (error) => this.fail(error),
    });
    this.#stops.push(() => node.close());
    const took_ms = Math.round(performance.now() - began_ms);
    logger.info(`read ${contentsOf(machine)} of ${identity.groups} Paxos groups in ${took_ms} ms`);
    return { node, log, machine, leader_transfers: this.#handOversOf(node), fail: (error) => this.fail(error) };
  }

  #handOversOf({ leader_transfers }: PaxosNode): Pick<LeaderTransfers, 'transfer' | 'successors'> {
    return {
      successors: (group) => leader_transfers.successors(group),
      transfer: async (group, place) => {
        await this.#serving?.beforeTransfer();
        return leader_transfers.transfer(group, place);
      },
    };
  }

  #keepMastership({ node, leader_transfers }: Running<Machine>): MastershipKeeper {
    const { mastership, metrics } = this.#parts;
    const { logger, shouldDropMaster = () => false } = this.#options;
    return new MastershipKeeper({
      log: node,
      leader_transfers,
      rules: mastership,
      logger,
      shouldDrop: shouldDropMaster,
      now_ms: () => performance.now(),
      onHandOver: (reason, done) => metrics.handedOver(reason, done),
    });
  }

  #serve(running: Running<Machine>, rpc: RpcServer): void {
    const { service, core, metrics, refused_when_full, serve } = this.#parts;
    const { node, log } = running;
    const watch = new MasterWatch(node, (line) => this.#options.logger.info(line));
    const distances = new DistanceWatch({
      node,
      lease_ms: core.lease_ms,
      lease_key: `${service}_paxos_master_lease`,
      warn: (line) => this.#options.logger.warn(line),
    });
    this.#watch = watch;
    this.#running = running;
    const serving = serve(running);
    this.#serving = serving;
    const keeper = this.#keepMastership(running);
    this.#mastership = keeper;
    const timer = setInterval(() => {
      watch.check();
      distances.look();
      this.#watchSpace(log);
      keeper.look().catch((error: unknown) => this.fail(error));
    }, LOOK_MS);
    this.#stops.push(async (graceful) => {
      clearInterval(timer);
      await serving.stop(graceful);
    });
    observeRepair(metrics, this.#repair, node);
    metrics.observe({ node, log, rpc, refused_when_full, set_aside: () => this.#logs.set_aside !== null });
  }

  #setAsideNote(): string {
    const { set_aside } = this.#logs;
    return set_aside === null ? '' : `; a damaged log was set aside as ${set_aside}`;
  }

  #watchSpace(log: LogEngine): void {
    if (log.low_on_space === this.#low_on_space) return;
    this.#low_on_space = log.low_on_space;
    const { conf, refused_when_full } = this.#parts;
    if (this.#low_on_space) {
      this.#options.logger.error(
        `the disk of ${resolve(conf.data_dir)} has no room for another segment of the log: this replica hands its groups ` +
          `to replicas with space. While a majority of the disks is full, ${refused_when_full} are refused with -10319. ` +
          'Make space; the replica then recovers by itself',
      );
    } else {
      this.#options.logger.info(`the disk has room again: ${refused_when_full} are taken`);
    }
  }

  #sayNoMaster(groups: readonly number[], connected_peers: number, obstacle: string): void {
    if (this.#running === null) return;
    const { node } = this.#running;
    const is_new = !node.is_bootstrapped && this.#logs.set_aside === null;
    const { without_master: until_then } = this.#parts;
    const state = { connected_peers, obstacle, is_new, until_then, ...mastersView(node, groups) };
    this.#no_master.report(state, performance.now());
  }

  #stop(graceful: boolean): Promise<void> {
    this.#closing ??= this.#stopAll(graceful);
    return this.#closing;
  }

  #departure(): DepartureParts {
    return {
      beforeTransfer: async () => {
        await this.#mastership?.close();
        await this.#serving?.beforeTransfer();
      },
      leader_transfers: this.#running?.node.leader_transfers ?? null,
      rpc: this.#rpc,
      has_others: this.#parts.replicas.length > 1,
      now_ms: () => performance.now(),
    };
  }

  async #stopAll(graceful: boolean): Promise<void> {
    // Requests in work need everything below them: they come first, then the parts in reverse order.
    const failures: unknown[] = [];
    const departure = graceful && this.#failed === null ? this.#departure() : null;
    if (departure !== null) await depart(departure).catch((error: unknown) => failures.push(error));
    this.#serving?.release();
    await this.#rpc?.close(graceful ? CLOSE_GRACE_MS : 0);
    if (departure !== null) await leadNothing(departure).catch((error: unknown) => failures.push(error));
    for (let stop = this.#stops.pop(); stop !== undefined; stop = this.#stops.pop()) {
      await stop(graceful).catch((error: unknown) => failures.push(error));
    }
    if (failures.length > 0) throw failures[0];
  }
}

function describeDefect(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : String(error);
}
