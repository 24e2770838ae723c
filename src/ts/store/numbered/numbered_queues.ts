import { performance } from 'node:perf_hooks';
import type { Logger } from '../../common/diagnostics/logger.js';
import type { ListenerSettings } from '../../common/net/listener_settings.js';
import { every } from '../../common/time/periodic.js';
import { repeat } from '../../ops/repeat.js';
import type { Running } from '../../replica/replica_server.js';
import { store_events } from '../events.js';
import type { StoreConfiguration } from '../host/config/configuration.js';
import type { StoreView } from '../host/config/store_view.js';
import type { StoreStateMachine } from '../host/state/state_machine.js';
import type { StoreMetrics } from '../metrics.js';
import { storeTime } from '../shared/store_time.js';
import { Releaser } from './delayed/releaser.js';
import { backlogs } from './get/backlogs.js';
import { CursorSync, PROCESS_TIMERS } from './get/cursor_sync.js';
import { LongPolls, waitLimits } from './get/long_polls.js';
import { Reconciler } from './reconciliation/reconciler.js';
import { Replayer } from './replay/replayer.js';
import { AbsentGroups } from './retention/absent_groups.js';
import type { RetentionContext } from './retention/retention.js';
import { type RetentionWatch, retentionLimits } from './retention/retention_watch.js';
import { StrandedItems } from './retention/stranded_items.js';

/** Maximum time between two rounds of cursor replication. */
const CURSOR_SYNC_MAX_MS = 500;
const BACKLOG_MS = 1_000;
const RETENTION_WATCH_MS = 1_000;

/** What the background work of numbered queues needs from the rest of the store. */
export interface NumberedQueuesOptions {
  readonly server: ListenerSettings;
  readonly configuration: StoreConfiguration;
  readonly metrics: StoreMetrics;
  readonly retention: RetentionWatch;
  readonly logger: Logger;
  /** Whether the disks of a Paxos group have space for new items. */
  readonly hasSpace: (group: number) => boolean;
  /** Whether lease groups get copies of all items of a queue. */
  readonly isCopied: (queue_id: number) => boolean;
  /** The queues whose items must stay, because their lease groups have no partition yet. */
  readonly retainedQueues: () => ReadonlySet<number>;
}

/**
 * The background work of numbered queues: cursor replication, long polls, reconciliation, replays, the release of
 * delayed items, and retention.
 */
export class NumberedQueues {
  readonly cursor_sync: CursorSync;
  readonly long_polls: LongPolls;
  readonly reconciler: Reconciler;
  readonly replayer: Replayer;
  readonly stranded: StrandedItems;
  readonly #releaser: Releaser;
  readonly #absent_groups: AbsentGroups;
  readonly #options: NumberedQueuesOptions;
  readonly #running: Running<StoreStateMachine>;
  #timers: readonly { stop(): void }[] = [];

  constructor(running: Running<StoreStateMachine>, options: NumberedQueuesOptions) {
    const { node, log, machine, fail } = running;
    const { logger, configuration, hasSpace } = options;
    this.#options = options;
    this.#running = running;
    const now_ms = (): number => performance.now();
    const wall_ms = (): number => storeTime({ log: node, machine });
    const view = (): StoreView => configuration.view;
    this.reconciler = new Reconciler({ log: node, machine, logger, now_ms, onFatal: fail });
    this.replayer = new Replayer({
      log: node,
      machine,
      logger,
      configured: () => configuration.view.replay_infos,
      isFor: (queue_id, group, selection) => configuration.view.isFor(queue_id, group, selection),
      onFatal: fail,
    });
    this.#releaser = new Releaser({ log: node, machine, logger, hasSpace, now_ms: wall_ms, view, onFatal: fail });
    this.#absent_groups = new AbsentGroups({ log: node, logger, now_ms });
    this.stranded = new StrandedItems({
      log: node,
      machine,
      view,
      isDiskFull: () => log.low_on_space,
      isCopied: options.isCopied,
      now_ms,
      onDropped: (...dropped) => options.retention.strandedDropped(...dropped),
    });
    this.cursor_sync = this.#createCursorSync();
    this.long_polls = this.#createLongPolls();
  }

  /** Starts the timers and registers the metrics. */
  start(): void {
    const { node, machine } = this.#running;
    const { configuration, metrics } = this.#options;
    const { cursor_sync, long_polls, reconciler, stranded } = this;
    this.#timers = [
      every(BACKLOG_MS, () => this.#publishBacklogs()),
      every(RETENTION_WATCH_MS, () => this.#watchRetention()),
      repeat(
        () => configuration.tuning.checkpoint_interval_ms,
        () => this.#trim(),
      ),
    ];
    reconciler.start();
    this.replayer.start();
    this.#releaser.start();
    metrics.observe({ node, machine, cursor_sync, long_polls, reconciler, stranded, view: () => configuration.view });
  }

  /** Stops all work except `cursor_sync` and `long_polls`, which the store closes at other steps of its shutdown. */
  stop(): void {
    for (const timer of this.#timers) timer.stop();
    this.reconciler.stop();
    this.replayer.stop();
    this.#releaser.stop();
    this.stranded.stop();
  }

  #createCursorSync(): CursorSync {
    const { node, machine, fail } = this.#running;
    const { logger } = this.#options;
    return new CursorSync({
      log: node,
      readCursor: (queue_id, consumer_group) => machine.ensureQueue(queue_id).cursors.of(consumer_group),
      markOf: (queue_id, group) => this.reconciler.markOf(machine.ensureQueue(queue_id), group),
      isReplaying: (queue_id) => machine.ensureQueue(queue_id).cursors.is_replaying,
      interval_ms: CURSOR_SYNC_MAX_MS,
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

  #publishBacklogs(): void {
    if (!store_events.backlog.active) return;
    const { node, machine } = this.#running;
    const isLed = (group: number): boolean => node.mastership(group).role === 'master';
    for (const backlog of backlogs(machine, this.#options.configuration.view, this.stranded, isLed))
      store_events.backlog.publish(backlog);
  }

  #watchRetention(): void {
    const { machine, fail } = this.#running;
    const { retention } = this.#options;
    this.#absent_groups.recordPolls(this.#retentionContext()).catch(fail);
    if (retention.isDueEarly(machine)) this.#trim();
    // Recount the stranded items: those that a consumer group left unread when it was removed from the configuration.
    this.stranded.review().then(() => retention.reportStranded(machine, this.stranded), fail);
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
    const { view, tuning } = this.#options.configuration;
    return {
      machine,
      groupsOf: (queue_id) => view.groupsOf(queue_id),
      stranded: this.stranded,
      retained_queues: this.#options.retainedQueues(),
      limits: retentionLimits(tuning, node.groups),
      appliedThrough: (group) => node.appliedThrough(group),
      now_ms: storeTime({ log: node, machine }),
      low_on_space: log.low_on_space,
    };
  }
}
