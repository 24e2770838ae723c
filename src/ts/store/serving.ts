import { performance } from 'node:perf_hooks';
import { getHeapStatistics } from 'node:v8';
import { PROCESS_ENVIRONMENT } from '../common/environment.js';
import type { Logger } from '../common/logger.js';
import type { ServerSettings } from '../config/server/server_conf.js';
import { assert } from '../errors.js';
import { PeriodicGc } from '../ops/periodic_gc.js';
import { repeat } from '../ops/repeat.js';
import { readValuePart } from '../paxos/storage/records.js';
import type { Running, Serving } from '../replica/replica_server.js';
import { RpcClient } from '../rpc/client/client.js';
import { loadNative } from '../wal/native_binding.js';
import type { MembersService } from './admin/members.js';
import type { StoreConfiguration } from './config/configuration.js';
import type { StoreView } from './config/store_view.js';
import { store_events } from './events.js';
import { serveKeyRequests } from './keys/key_recovery.js';
import type { StoreMetrics } from './metrics.js';
import { observeNamedQueues } from './named/metrics.js';
import { NamedQueues } from './named/named_queues.js';
import { checkAddPortably, nativeAddChecker } from './numbered/add/add_check.js';
import { Releaser } from './numbered/delayed/releaser.js';
import { backlogs } from './numbered/get/backlogs.js';
import { CursorSync, PROCESS_TIMERS } from './numbered/get/cursor_sync.js';
import { LongPolls, waitLimits } from './numbered/get/long_polls.js';
import { Reconciler } from './numbered/reconciliation/reconciler.js';
import { Replayer } from './numbered/replay/replayer.js';
import { AbsentGroups } from './numbered/retention/absent_groups.js';
import type { RetentionContext } from './numbered/retention/retention.js';
import { type RetentionWatch, retentionLimits } from './numbered/retention/retention_watch.js';
import { StrandedItems } from './numbered/retention/stranded_items.js';
import type { Replication } from './service.js';
import { DiskBudget } from './shared/disk_budget.js';
import { ProposeGate } from './shared/propose_gate.js';
import type { StoreStateMachine } from './state/state_machine.js';
import { storeStatus } from './status.js';

/** Maximum time between two rounds of cursor replication. */
const CURSOR_SYNC_MAX_MS = 500;
const MEMBERS_WATCH_MS = 1_000;
const BACKLOG_MS = 1_000;
const SPACE_WATCH_MS = 1_000;
const RETENTION_WATCH_MS = 1_000;
/** Checkpoints are considered early once the state of named queues has grown by this much. */
const STATE_GROWTH_BYTES_MAX = 4 * 1024 * 1024;
/** Minimum time between two leadership transfers of one Paxos group because of a corrupt log. */
const TRANSFER_INTERVAL_MS = 300_000;

/** The components of a store that exist before its log is recovered. */
export interface ServingOptions {
  readonly server: ServerSettings;
  readonly data_dir: string;
  readonly configuration: StoreConfiguration;
  readonly metrics: StoreMetrics;
  readonly members: MembersService;
  readonly retention: RetentionWatch;
  readonly logger: Logger;
}

/**
 * The background work of a store whose log is recovered: cursor replication, reconciliation, replays, the release of
 * delayed items, retention, and the upkeep of named queues. The constructor starts all of it.
 */
export class StoreServing implements Serving {
  readonly replication: Replication;
  readonly named_queues: NamedQueues;
  /** Calls other stores, and other replicas of this one, on behalf of named queues. */
  readonly #rpc: RpcClient;
  readonly #options: ServingOptions;
  readonly #running: Running<StoreStateMachine>;
  readonly #cursor_sync: CursorSync;
  readonly #long_polls: LongPolls;
  readonly #reconciler: Reconciler;
  readonly #replayer: Replayer;
  readonly #releaser: Releaser;
  readonly #absent_groups: AbsentGroups;
  readonly #stranded: StrandedItems;
  readonly #key_requests: { stop(): void };
  readonly #timers: readonly { stop(): void }[];
  /** The time of the last leadership transfer because of a corrupt log, by Paxos group. */
  readonly #transferred_ms = new Map<number, number>();
  /** The size of the state of named queues when checkpoints were last considered. */
  #considered_state_bytes = 0;
  #is_checkpoint_requested = false;

  constructor(running: Running<StoreStateMachine>, options: ServingOptions) {
    const { node, log, machine, fail } = running;
    const { logger, configuration, members } = options;
    this.#options = options;
    this.#running = running;
    this.#rpc = new RpcClient({ tls: options.server.tls });
    const now_ms = (): number => performance.now();
    const view = (): StoreView => configuration.view;
    this.#reconciler = new Reconciler({ log: node, machine, logger, now_ms, onFatal: fail });
    this.#replayer = new Replayer({
      log: node,
      machine,
      logger,
      configured: () => configuration.view.replay_infos,
      isFor: (queue_id, group, pub_ids) => configuration.view.isFor(queue_id, group, pub_ids),
      onFatal: fail,
    });
    // `router.hasSpace` depends on which other replicas are reachable, and only a master knows that. On any other
    // replica, free space on its own disk is enough.
    const hasSpace = (group: number): boolean =>
      node.router.hasSpace(group) || (!log.low_on_space && node.mastership(group).role !== 'master');
    const budget = this.#createDiskBudget(hasSpace);
    this.#releaser = new Releaser({ log: node, machine, logger, hasSpace, now_ms: Date.now, view, onFatal: fail });
    this.#absent_groups = new AbsentGroups({ log: node, logger, now_ms });
    this.#stranded = new StrandedItems({
      log: node,
      machine,
      view,
      isDiskFull: () => log.low_on_space,
      isCopied: (queue_id) => this.named_queues.copiesAllOf(queue_id),
      now_ms,
      onDropped: (...dropped) => options.retention.strandedDropped(...dropped),
    });
    this.#cursor_sync = this.#createCursorSync();
    this.#long_polls = this.#createLongPolls();
    members.serve(node);
    const periodic_gc = this.#createPeriodicGc();
    this.#timers = [
      ...(periodic_gc === null ? [] : [periodic_gc.start()]),
      every(MEMBERS_WATCH_MS, () => members.watch(logger)),
      every(BACKLOG_MS, () => this.#publishBacklogs()),
      every(RETENTION_WATCH_MS, () => this.#watchRetention()),
      every(SPACE_WATCH_MS, () => this.#watchSpace(budget)),
      repeat(
        () => Math.max(1, configuration.topic.store_make_cp_interval_s) * 1_000,
        () => this.#trim(),
      ),
    ];
    this.#reconciler.start();
    this.#replayer.start();
    this.#releaser.start();
    const observed = { cursor_sync: this.#cursor_sync, long_polls: this.#long_polls, reconciler: this.#reconciler };
    options.metrics.observe({ node, machine, ...observed, stranded: this.#stranded, view });
    this.replication = {
      log: node,
      machine,
      long_polls: this.#long_polls,
      onAcknowledged: (group, queue_id, consumer_group) => this.#cursor_sync.mark(group, queue_id, consumer_group),
      reconciler: this.#reconciler,
      reconcileLeases: () => this.named_queues.reconcile(),
      replayer: this.#replayer,
      checkAdd: (log.engine === 'native' ? nativeAddChecker() : null) ?? checkAddPortably,
      hasSpace,
      admitRetry: (group, bytes) => budget.admitsWork(group, bytes),
      transferLeadership: (group) => this.#transferLeadership(group),
      gate: new ProposeGate({
        groups: node.groups,
        now_ms,
        extensionMs: (group) => node.status(group).timeout_extension_ms,
      }),
    };
    const { admitRetry, transferLeadership, gate } = this.replication;
    this.named_queues = new NamedQueues({
      log: node,
      machine,
      view: () => configuration.queue_view,
      environment: PROCESS_ENVIRONMENT,
      rpc: this.#rpc,
      logger,
      findings: this.#reconciler.findings,
      gate,
      // Long polls may take half of the server's requests, so watches get a quarter and leave the rest to other calls.
      wait_limits: waitLimits(options.server.requests_max / 2, options.server.socket_timeout_ms),
      hasSpace,
      admitWork: admitRetry,
      hasFullFollower: (group) => node.router.hasFullFollower(group),
      admitReserve: (group, bytes) => budget.admitsCarry(group, bytes),
      readPart: (group, instance, offset, bytes) => readValuePart(log, group, instance, offset, bytes),
      compact: (group) => node.compact(group),
      transferLeadership,
      onFatal: fail,
    });
    machine.onAppended = (queue_id) => {
      this.#long_polls.appended(queue_id);
      this.named_queues.itemsAppended(queue_id);
    };
    this.#key_requests = serveKeyRequests(options.data_dir, this.named_queues.connection, logger);
    observeNamedQueues(options.metrics.replica, this.named_queues);
  }

  /** Rate-limited, because the other replica's log may be corrupt too, and leadership would bounce between them. */
  #transferLeadership(group: number): void {
    const now_ms = performance.now();
    if (now_ms - (this.#transferred_ms.get(group) ?? Number.NEGATIVE_INFINITY) < TRANSFER_INTERVAL_MS) return;
    this.#transferred_ms.set(group, now_ms);
    const { leader_transfers, fail } = this.#running;
    leader_transfers.transfer(group, null).catch(fail);
  }

  /** Number of acknowledged cursors that are not replicated yet. */
  get cursors_waiting(): number {
    return this.#cursor_sync.waiting;
  }

  /** The store's own fields of `/status`. */
  status(): Readonly<Record<string, unknown>> {
    const { machine } = this.#running;
    const { view } = this.#options.configuration;
    return storeStatus({ machine, cursor_sync: this.#cursor_sync, view, stranded: this.#stranded });
  }

  /** Replicates pending acknowledgements while this replica is still the master. */
  beforeTransfer(): Promise<void> {
    return this.#cursor_sync.flush();
  }

  release(): void {
    this.#long_polls.close();
    this.named_queues.endWatches();
  }

  async stop(graceful: boolean): Promise<void> {
    for (const timer of this.#timers) timer.stop();
    this.#reconciler.stop();
    this.#replayer.stop();
    this.#releaser.stop();
    this.#stranded.stop();
    this.#key_requests.stop();
    this.named_queues.stop();
    const rpc_closed = this.#rpc.close();
    if (graceful) await this.#cursor_sync.close();
    else this.#cursor_sync.abandon();
    await rpc_closed;
  }

  #createDiskBudget(hasSpace: (group: number) => boolean): DiskBudget {
    const { node, log, machine } = this.#running;
    assert(log.reserve !== undefined, 'the log of a replica has a reserve');
    return new DiskBudget({
      log,
      reserve: log.reserve,
      groups: node.groups,
      sizesOf: (group) => {
        const { timeline, features } = machine.group(group);
        const state_bytes = features.partitions.state_bytes + features.delayed.bytes + features.dead_letters.bytes;
        return { state_bytes, timeline, firstNeeded: () => machine.firstNeeded(group) };
      },
      hasSpace,
      compact: (group) => {
        node.compact(group);
        this.#is_checkpoint_requested = true;
      },
    });
  }

  /** Checkpoints do not wait for their interval if the disk needs them, or if a backlog grows quickly. */
  #watchSpace(budget: DiskBudget): void {
    const { node, machine } = this.#running;
    budget.watch();
    const state_bytes = machine.sum(({ partitions }) => partitions.state_bytes);
    const growth_bytes = state_bytes - this.#considered_state_bytes;
    const is_due = this.#is_checkpoint_requested || growth_bytes >= STATE_GROWTH_BYTES_MAX;
    if (is_due || growth_bytes < 0) this.#considered_state_bytes = state_bytes;
    this.#is_checkpoint_requested = false;
    if (is_due) void node.checkpoint();
  }

  #createCursorSync(): CursorSync {
    const { node, machine, fail } = this.#running;
    const { configuration, logger } = this.#options;
    return new CursorSync({
      log: node,
      readCursor: (queue_id, consumer_group) => machine.ensureQueue(queue_id).cursors.of(consumer_group),
      markOf: (queue_id, group) => this.#reconciler.markOf(machine.ensureQueue(queue_id), group),
      interval_ms: Math.min(CURSOR_SYNC_MAX_MS, Math.max(1, configuration.topic.store_sync_interval_s) * 1_000),
      timers: PROCESS_TIMERS,
      onFailure: (group, error) =>
        logger.warn({ group, error: error.message }, 'cannot replicate acknowledgements; will retry'),
      onFatal: fail,
    });
  }

  #createLongPolls(): LongPolls {
    const { requests_max, socket_timeout_ms } = this.#options.server;
    return new LongPolls({
      leads: (group) => this.#running.node.mastership(group).role === 'master',
      ...waitLimits(requests_max, socket_timeout_ms),
    });
  }

  /** Returns null with the portable log engine, because starting a garbage collection needs the native addon. */
  #createPeriodicGc(): PeriodicGc | null {
    const { log } = this.#running;
    const native = log.engine === 'native' ? loadNative() : null;
    if (native === null || 'reason' in native) return null;
    return new PeriodicGc({
      work: () => log.stats().appended_records,
      heapBytes: () => getHeapStatistics().used_heap_size,
      beginCollection: native.binding.beginCollection,
    });
  }

  #publishBacklogs(): void {
    if (!store_events.backlog.active) return;
    const { node, machine } = this.#running;
    const isLed = (group: number): boolean => node.mastership(group).role === 'master';
    for (const backlog of backlogs(machine, this.#options.configuration.view, this.#stranded, isLed))
      store_events.backlog.publish(backlog);
  }

  #watchRetention(): void {
    const { machine, fail } = this.#running;
    const { retention } = this.#options;
    this.#absent_groups.recordPolls(this.#retentionContext()).catch(fail);
    if (retention.isDueEarly(machine)) this.#trim();
    // Recount the stranded items: those that a consumer group left unread when it was removed from the configuration.
    this.#stranded.review().then(() => retention.reportStranded(machine, this.#stranded), fail);
  }

  /** Deletes items that are no longer needed: first from the indexes, then, after a checkpoint, from the log. */
  #trim(): void {
    const { node, fail } = this.#running;
    const context = this.#retentionContext();
    this.#options.retention.run(context);
    this.#absent_groups.expire(context).catch(fail);
    // The node reports checkpoint errors through its `onFailure`.
    void node.checkpoint();
  }

  #retentionContext(): RetentionContext {
    const { node, log, machine } = this.#running;
    const { view, topic } = this.#options.configuration;
    return {
      machine,
      groupsOf: (queue_id) => view.groupsOf(queue_id),
      stranded: this.#stranded,
      held_queues: this.named_queues.queuesAwaitingPartition(),
      limits: retentionLimits(topic, node.groups),
      appliedThrough: (group) => node.appliedThrough(group),
      now_ms: Date.now(),
      low_on_space: log.low_on_space,
    };
  }
}

function every(interval_ms: number, run: () => void): { stop(): void } {
  const timer = setInterval(run, interval_ms);
  return { stop: () => clearInterval(timer) };
}
