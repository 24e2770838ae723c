/**
 * Finds the queues that cannot be used. Each master reports the copies that it does not serve. Only the catalog knows
 * whether a queue needs such a copy, or whether a move has left it behind.
 */
import type {
  CheckQueuesRequest,
  CheckQueuesResponse,
  Init,
  QueueEntry,
  QueueProblem,
  StoppedCopy,
} from '../../protocol/messages.js';
import { EntryState } from '../../protocol/queues/methods.js';
import type { PushMethods } from '../features/push/master/push_methods.js';
import type { QueueContext } from '../host/context.js';
import type { RecordReader } from '../host/record_reader.js';
import type { CatalogMaster } from './catalog/master/catalog_master.js';
import { CATALOG_GROUP } from './catalog/state/feature.js';
import { isRemovedStore } from './moves/master/copies.js';
import type { MoveDriver } from './moves/master/driver.js';
import type { CopyId } from './moves/state/placements.js';

/** A move may stop its partition for this long. Requests wait for it meanwhile, and do not fail. */
const SWITCH_MS_MAX = 5_000;
/** The most copies that a status page lists. */
const STOPPED_COPIES_MAX = 1_000;
/** The most entries in each list of a reply. */
export const LISTED_MAX = 20;

const LOSS_REMEDY = 'restore a backup that has it, or run "phxqueue queue move --accept-loss"';
const STUCK_MOVE = 'is stopped by a move that does not end: see "phxqueue cluster moves"';
/** By cause: the end of a sentence about the partition. */
const PROBLEMS: ReadonlyMap<string, string> = new Map([
  ['missing', `is missing after a restore: ${LOSS_REMEDY}`],
  ['removed', `is in a store that has been removed: ${LOSS_REMEDY}`],
  ['failed', 'is in a store that refuses some or all requests'],
  ['unconfirmed', 'was restored, and waits for the catalog to confirm it'],
  ['frozen', STUCK_MOVE],
  ['inactive', STUCK_MOVE],
  ['damaged', "has messages that cannot be read from its master's log"],
]);

/** The parts of a replica that know why a queue cannot be used. */
export interface HealthSources {
  readonly context: QueueContext;
  readonly catalog: CatalogMaster;
  readonly reader: RecordReader;
  readonly driver: MoveDriver;
  readonly push: PushMethods;
}

/** The part of one replica in the status of the cluster. It visits the queues only if something may be wrong. */
export class QueueHealth {
  readonly #sources: HealthSources;

  constructor(sources: HealthSources) {
    this.#sources = sources;
  }

  /** The fields of the replica's status page. */
  status(): { leads_catalog: boolean; restore_hold: boolean; stopped_copies: StoppedCopy[] } {
    const { context } = this.#sources;
    const { catalog } = context.options.machine.features(CATALOG_GROUP);
    const leads_catalog = context.leads(CATALOG_GROUP) && catalog.cluster_id !== 0;
    // A follower may not have applied the end of the restore hold yet.
    const { paxos_groups } = context.options.machine;
    const restore_hold = paxos_groups.some(({ id }) => context.hasRestoreHold(id) && context.leads(id));
    return { leads_catalog, restore_hold, stopped_copies: this.#stoppedCopies() };
  }

  /** Handles a CheckQueues request. */
  check({ copies, failed_stores }: CheckQueuesRequest): Init<CheckQueuesResponse> {
    const { context, catalog: master, push } = this.#sources;
    const { catalog } = master.directory();
    const { store_id: own_store, removed_stores = [] } = context.options.view();
    const entries = copies.length + failed_stores.length + removed_stores.length === 0 ? [] : catalog.entries();
    const stopped = new Map(copies.map((copy) => [keyOf(copy.store_id, copy), copy.cause]));
    const empty_stores = new Set(failed_stores.filter((store_id) => store_id !== own_store));
    const unusable: QueueProblem[] = [];
    for (const entry of entries) {
      if (entry.state === EntryState.DELETING) continue;
      for (const { store_id } of entry.partitions) empty_stores.delete(store_id);
      const problem = this.#problemOf(entry, stopped, failed_stores);
      if (problem !== undefined) unusable.push({ queue: entry.name, problem });
    }
    const unfinished = master.unfinishedChanges();
    const down_receivers = push.downReceivers();
    return {
      unusable: unusable.slice(0, LISTED_MAX),
      unusable_count: unusable.length,
      unfinished: unfinished.slice(0, LISTED_MAX),
      unfinished_count: unfinished.length,
      empty_stores: [...empty_stores],
      down_receivers: down_receivers.slice(0, LISTED_MAX),
      down_receiver_count: down_receivers.length,
    };
  }

  /** A sentence about the first partition of a queue that does not serve. */
  #problemOf(
    { name, queue_uid, partitions }: QueueEntry,
    stopped: ReadonlyMap<string, string>,
    failed_stores: readonly number[],
  ): string | undefined {
    const { context, driver } = this.#sources;
    for (const [index, { store_id, queue_id }] of partitions.entries()) {
      const causeOf = (uid: number): string | undefined =>
        stopped.size === 0 ? undefined : stopped.get(keyOf(store_id, { queue_uid: uid, queue_id }));
      const in_store = failed_stores.includes(store_id) ? 'failed' : (causeOf(queue_uid) ?? causeOf(0));
      const cause = isRemovedStore(context, store_id) ? 'removed' : in_store;
      if (cause === undefined) continue;
      // Every move has a moment between its switch and the activation of its target.
      if (cause === 'inactive' && driver.stalledMsOf(queue_uid, index) < SWITCH_MS_MAX) continue;
      return `Partition ${index} of queue "${name}" ${PROBLEMS.get(cause) ?? 'does not serve'}.`;
    }
    return undefined;
  }

  #stoppedCopies(): StoppedCopy[] {
    const { context, reader } = this.#sources;
    const store_id = context.options.view().store_id ?? 0;
    const found: { copy: StoppedCopy; rank: number }[] = [];
    const add = ({ queue_uid, queue_id }: CopyId, cause: string, rank = Number.MAX_SAFE_INTEGER): void => {
      found.push({ copy: { store_id, queue_uid, queue_id, cause }, rank });
    };
    for (let paxos_group = 0; paxos_group < context.options.log.groups; paxos_group += 1) {
      if (!context.leads(paxos_group)) continue;
      const { placements } = context.state(paxos_group);
      const { clock_ms } = context.now(paxos_group);
      for (const each of placements.values()) {
        if (each.is_unconfirmed) add(each, 'unconfirmed');
        // The mark stays if the catalog finds another copy, so the oldest marks are the first to be left out.
        else if (each.is_missing) add(each, 'missing', each.epoch);
        else if (each.frozen_for !== 0 && clock_ms - each.frozen_at_ms >= SWITCH_MS_MAX) add(each, 'frozen');
      }
      for (const { id, complete } of placements.arrivals()) if (complete !== null) add(id, 'inactive');
    }
    for (const queue_id of reader.damagedPartitions())
      if (context.leads(context.paxosGroupOf({ queue_id }))) add({ queue_uid: 0, queue_id }, 'damaged');
    found.sort((one, other) => other.rank - one.rank);
    return found.slice(0, STOPPED_COPIES_MAX).map(({ copy }) => copy);
  }
}

function keyOf(store_id: number, { queue_uid, queue_id }: CopyId): string {
  return `${store_id} ${queue_uid} ${queue_id}`;
}
