/** Pauses the pushes and the schedules of a restored store, so that it calls no receiver and sends nothing by itself. */
import type { GroupEntry, QueueEntry } from '../../../protocol/messages.js';
import { EntryState } from '../../../protocol/queues/methods.js';
import type { Catalog } from '../../cluster/catalog/state/state.js';
import { schedulesOf } from '../../features/schedules/state/state.js';
import type { GroupPartitions } from '../partitions/state.js';

/** In `pause_groups`, stands for the groups that push when the partition returns. No group has this id. */
const ANY_PUSHING_GROUP = 0;

/** A group or a schedule of a queue. */
export interface NameInQueue {
  readonly queue: string;
  readonly name: string;
}

/** What a restore has paused. It leaves out what was paused before, which a resumption must leave alone. */
export interface PausedList {
  readonly pushes: readonly NameInQueue[];
  readonly schedules: readonly NameInQueue[];
}

/** Pauses the Paxos groups of one store. */
export class RestorePause {
  readonly #pushes = new Map<string, NameInQueue>();
  readonly #schedules: NameInQueue[] = [];
  #has_catalog = false;

  get list(): PausedList {
    return { pushes: [...this.#pushes.values()], schedules: this.#schedules };
  }

  /** Returns the entry of a queue in this store's catalog, with its pushing groups paused. */
  pauseEntry(entry: QueueEntry): QueueEntry {
    const pushing = this.#notePushes(entry);
    if (pushing.length === 0) return entry;
    const groups = entry.groups.map((group) => (pushing.includes(group) ? { ...group, paused: true } : group));
    // The catalog's master then installs the pause in the other stores.
    return { ...entry, groups, state: entry.state === EntryState.READY ? EntryState.UPDATING : entry.state };
  }

  /** Pauses the partitions of a Paxos group. `catalog` is the group's own, which is empty in most groups. */
  pausePartitions(partitions: GroupPartitions, catalog: Catalog): void {
    this.#has_catalog ||= catalog.cluster_id !== 0;
    for (const partition of partitions.values()) {
      const { queue, queue_id } = partition;
      const schedules = schedulesOf(partition);
      for (const schedule of [...(schedules?.after('') ?? [])].filter(({ paused }) => !paused)) {
        schedules?.set({ ...schedule, paused: true, is_paused_by_restore: true, version: ++schedules.last_version });
        this.#schedules.push({ queue: queue.name, name: schedule.name });
      }
      if (this.#has_catalog) continue;
      // Only the catalog knows which groups push now, and can pause them, so the partition waits for it
      // (cluster/moves/master/resolver.ts).
      const pause_groups = [ANY_PUSHING_GROUP, ...this.#notePushes(queue).map(({ group_id }) => group_id)];
      Object.assign(partitions.placements.ensure({ ...queue, queue_id }), { pause_groups, is_unconfirmed: true });
    }
  }

  #notePushes({ name: queue, groups, state }: QueueEntry): GroupEntry[] {
    const pushing = state === EntryState.DELETING ? [] : groups.filter(({ push, paused }) => push && !paused);
    for (const { name } of pushing) this.#pushes.set(`${queue} ${name}`, { queue, name });
    return pushing;
  }
}
