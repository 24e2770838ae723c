/** Rebuilds the catalog's entries from the partitions of one store, each of which holds its queue's settings and groups. */
import type { Environment } from '../../../common/time/environment.js';
import type { QueueEntry } from '../../../protocol/messages.js';
import { placementAt } from '../../../protocol/queues/placement.js';
import type { LocalCatalog } from '../../../store_client/queues/catalog/catalog_outage.js';
import type { GroupPartitions } from '../../host/partitions/state.js';
import type { Partition } from '../../queue/partition.js';

/** How long the list of the partitions is reused. */
const REUSE_MS = 1_000;

/** The replica whose state a {@link PartitionCatalog} reads. */
export interface PartitionSource {
  readonly store_id: number;
  /** The partitions of each Paxos group. */
  states(): readonly GroupPartitions[];
  isCatalogDown(): boolean;
}

/** A partition that may serve, and the epoch of its placement. */
interface LocalPartition {
  readonly partition: Partition;
  readonly epoch: number;
}

/** Stands in for the catalog on a node of a later store. It costs nothing while the catalog's store runs. */
export class PartitionCatalog implements LocalCatalog {
  /** Undefined until the replica has read its log. */
  source: PartitionSource | undefined;
  readonly #environment: Environment;
  readonly #made = new WeakSet<QueueEntry>();
  /** By the name of the queue. */
  #by_name: Map<string, LocalPartition[]> | undefined;

  constructor(environment: Environment) {
    this.#environment = environment;
  }

  get is_needed(): boolean {
    return this.source?.isCatalogDown() === true;
  }

  find(name: string): QueueEntry | undefined {
    const named = this.#list().get(name) ?? [];
    // A change that the outage has interrupted may have reached only some of the partitions.
    const [newest] = named
      .map(({ partition }) => partition)
      .sort((one, other) => other.queue.version - one.queue.version);
    const local = named.filter(({ partition }) => partition.queue.queue_uid === newest?.queue.queue_uid);
    if (newest === undefined || local.length !== newest.settings.partitions) return undefined;
    const store_id = this.source?.store_id ?? 0;
    const placements = local
      .map(({ partition: { queue_id, index }, epoch }) => placementAt({ store_id, queue_id }, index, epoch))
      .sort((one, other) => one.index - other.index);
    const entry = {
      ...newest.queue,
      partitions: placements.map(({ queue_id }) => ({ store_id, queue_id })),
      moved: placements.filter(({ epoch }) => epoch > 0),
    };
    this.#made.add(entry);
    return entry;
  }

  hasMade(entry: QueueEntry): boolean {
    return this.#made.has(entry);
  }

  #list(): ReadonlyMap<string, readonly LocalPartition[]> {
    if (this.#by_name !== undefined) return this.#by_name;
    const by_name = new Map<string, LocalPartition[]>();
    for (const state of this.source?.states() ?? []) {
      for (const partition of state.serving()) {
        const { queue, queue_id } = partition;
        const local = by_name.get(queue.name) ?? [];
        local.push({ partition, epoch: state.placements.find({ queue_uid: queue.queue_uid, queue_id })?.epoch ?? 0 });
        by_name.set(queue.name, local);
      }
    }
    this.#by_name = by_name;
    this.#environment.after(REUSE_MS, () => {
      this.#by_name = undefined;
    });
    return by_name;
  }
}
