import { errorMessage } from '../../../../errors.js';
import type { PartitionsResponse, QueueEntry } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import type { QueueContext } from '../../../host/context.js';
import { BackgroundTasks } from '../../../host/upkeep/background.js';
import { callCopy } from '../../moves/master/copies.js';
import { CATALOG_GROUP } from '../state/feature.js';
import { type CatalogMaster, requireQueue } from './catalog_master.js';
import { blankEntry } from './directory.js';
import { Inventory } from './reconciliation.js';

const LIST_OPTIONS = { timeout_ms: 5_000 };
const UNCONFIRMED =
  ' Restored partitions serve once the other stores have answered. If there are none, or if no partition has moved to' +
  ' the silent ones, run "phxqueue cluster stores confirm".';

/** A store, and its last restore. `generation` is empty if it has never been restored alone. */
interface StoreAge {
  readonly id: number;
  readonly generation: string;
}

/** Compares the catalog with all stores after a restore, once in each process that becomes the catalog's master. */
export class Reconciler {
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #master: CatalogMaster;
  readonly #tasks: BackgroundTasks;
  /** The stores that are known to agree with the catalog, as JSON. */
  #agreed = '[]';
  #failure: unknown;

  constructor(context: QueueContext, connection: QueueConnection, master: CatalogMaster) {
    this.#context = context;
    this.#connection = connection;
    this.#master = master;
    this.#tasks = new BackgroundTasks(context, 'cannot reconcile the catalog with the stores; will retry');
  }

  /** Whether the catalog is known to list every queue that a store has. */
  get is_done(): boolean {
    return this.#storesToCompare().length === 0;
  }

  /** A sentence for the cluster's status while the catalog may disagree with a store, and otherwise ''. */
  problem(): string {
    const stores = this.#storesToCompare();
    // A single store almost always agrees with its own catalog.
    if (stores.length === 0 || (stores.length === 1 && this.#failure === undefined)) return '';
    const cause = this.#failure === undefined ? '' : `: ${errorMessage(this.#failure)}`;
    return `The catalog has not been reconciled with the stores since a restore${cause}.${this.#is_restored ? UNCONFIRMED : ''}`;
  }

  sweep(): void {
    const stores = this.#storesToCompare();
    if (stores.length === 0) return;
    this.#tasks.start('stores', async () => {
      await this.#reconcile(stores).catch((error: unknown) => {
        this.#failure = error;
        throw error;
      });
      this.#failure = undefined;
      this.#agreed = JSON.stringify(stores);
    });
  }

  /** Carries out an operator's decision that a restored catalog need not wait for the stores that do not answer. */
  async confirm(): Promise<void> {
    const { logger, view } = this.#context.options;
    if (!this.#master.directory().catalog.moves.is_restored) return;
    const { inventory, heard } = await this.#survey(view().stores.map(({ store_id }) => store_id));
    await this.#followMoves(inventory);
    await this.#catchUp(inventory, heard);
    await this.#trustPlacements();
    logger.warn('an operator has confirmed the partitions of the restored catalog');
  }

  get #is_restored(): boolean {
    return this.#context.options.machine.features(CATALOG_GROUP).catalog.moves.is_restored;
  }

  /** Returns the stores, the one that was restored last first, or none if there is nothing to do. */
  #storesToCompare(): StoreAge[] {
    const { machine, view } = this.#context.options;
    if (!this.#context.leads(CATALOG_GROUP)) return [];
    const { catalog, store_list, counter_floor } = machine.features(CATALOG_GROUP);
    const listed = store_list.list.stores.filter(({ state }) => state === 'active');
    if (counter_floor.floor === 0 && listed.every(({ generation }) => generation === undefined)) return [];
    // In a deployment from files, a store without a catalog is not the catalog's store.
    if (store_list.list.version === 0 && catalog.cluster_id === 0) return [];
    const stores =
      store_list.list.version === 0
        ? view().stores.map(({ store_id }) => ({ id: store_id, generation: '' }))
        : listed.map(({ id, generation = '' }) => ({ id, generation }));
    stores.sort((one, other) => Number(one.generation < other.generation) - Number(one.generation > other.generation));
    return JSON.stringify(stores) === this.#agreed ? [] : stores;
  }

  async #reconcile(stores: readonly StoreAge[]): Promise<void> {
    const { logger, view } = this.#context.options;
    const catalog = () => this.#master.directory().catalog;
    const uids = (): number[] => Array.from(catalog().entries(), ({ queue_uid }) => queue_uid);
    const known = new Set(uids());
    const last_uid = catalog().last_queue_uid;
    const ids = stores.map(({ id }) => id);
    const { inventory, heard, failures } = await this.#survey(ids);
    if (failures.length > 0) {
      // A silent store delays only its own queues, unless a partition may have moved there unnoticed.
      if (!this.#is_restored) await this.#catchUp(inventory, heard);
      throw failures[0];
    }
    if (this.#is_restored) this.#checkAllHeard(ids, inventory);
    await this.#followMoves(inventory);
    await this.#catchUp(inventory, heard);
    // A queue that was created or deleted during the listing is not lost.
    const last_new_uid = catalog().last_queue_uid;
    const lost = [...inventory.stored].filter(([uid]) => !known.has(uid) && (uid <= last_uid || uid > last_new_uid));
    const is_catalog_older = stores[0]?.id === view().store_id;
    let refusal: QueueError | undefined;
    for (const [, partitions] of lost) {
      const { queue } = partitions.reduce((one, other) => (other.queue.version > one.queue.version ? other : one));
      // The partitions would refuse or ignore what this catalog installs.
      if (queue.cluster_id !== catalog().cluster_id || queue.version > catalog().version) {
        refusal = new QueueError(
          'wrong_store',
          `queue "${queue.name}" belongs to another catalog, so restore all stores`,
        );
        continue;
      }
      const name = inventory.nameFor(this.#master.directory(), queue, is_catalog_older);
      await this.#master.change(name, (directory) => {
        const is_free = inventory.nameFor(directory, queue, is_catalog_older) === name;
        if (!is_free || uids().includes(queue.queue_uid))
          throw new QueueError('unavailable', 'the catalog has changed');
        return inventory.adopt(directory, name, queue, is_catalog_older);
      });
      logger.warn({ queue: queue.name, name }, 'listing a queue that the catalog lacked after a restore');
    }
    const isDead = (entry: QueueEntry): boolean => inventory.revive(entry) !== entry;
    for (const { name, queue_uid } of catalog().entries().filter(isDead)) {
      await this.#master.change(name, (directory) => inventory.revive(requireQueue(directory, name, queue_uid)));
      logger.warn({ queue: name }, 'replaced the deleted partitions of a restored queue by empty ones');
    }
    await this.#trustPlacements();
    if (refusal !== undefined) throw refusal;
  }

  /** Adopts the placements that are newer than the catalog's, and stops the copies that they have replaced. */
  async #followMoves(inventory: Inventory): Promise<void> {
    for (const listed of this.#master.directory().catalog.entries()) {
      const { name, queue_uid, cluster_id } = listed;
      if (inventory.follow(listed) !== listed) {
        await this.#master.changeMoves(({ catalog }) => {
          const entry = catalog.get(name);
          return entry === undefined ? null : { queue: inventory.follow(entry), moves: { switches: true } };
        });
        this.#context.options.logger.warn(
          { queue: name },
          'listing the moves of a queue that the catalog lacked after a restore',
        );
      }
      for (const { address } of inventory.outdated(inventory.follow(listed))) {
        await callCopy(this.#connection, { queue_uid, cluster_id, ...address }, { step: 'suspend' });
      }
    }
  }

  /** Adopts the newer settings and groups of the restored queues whose stores have answered, and lets them change again. */
  async #catchUp(inventory: Inventory, heard: readonly number[]): Promise<void> {
    const { logger, view } = this.#context.options;
    const settled = [...heard, ...(view().removed_stores ?? [])];
    const { catalog } = this.#master.directory();
    const restored = catalog.entries().filter(({ queue_uid }) => catalog.moves.restored_versions.has(queue_uid));
    for (const listed of restored) {
      if (!inventory.follow(listed).partitions.every(({ store_id }) => settled.includes(store_id))) continue;
      const { name, queue_uid } = listed;
      let adopted: QueueEntry | undefined;
      await this.#master.changeMoves((directory) => {
        const entry = directory.catalog.get(name);
        const version = directory.catalog.moves.restored_versions.get(queue_uid);
        if (entry === undefined || version === undefined) return null;
        const queue = inventory.catchUp(directory, entry, version);
        const moves = { compared_queue: queue_uid };
        if (queue === entry) return { moves };
        adopted = queue;
        return { queue, moves };
      });
      if (adopted === undefined) continue;
      const groups = adopted.groups.map((group) => group.name);
      const pushing = adopted.groups.filter(({ push }) => push).map((group) => group.name);
      logger.warn(
        { queue: name, groups, pushing },
        'listing settings and groups that the catalog lacked after a restore',
      );
    }
  }

  /** Throws unless these are all the stores. Only another store can tell which ones were added after a backup. */
  #checkAllHeard(ids: readonly number[], { known_stores }: Inventory): void {
    const { removed_stores = [] } = this.#context.options.view();
    const unheard = [...known_stores].find((id) => !ids.includes(id) && !removed_stores.includes(id));
    if (unheard !== undefined) throw new QueueError('unavailable', `store ${unheard} is newer than the catalog`);
    if (ids.length === 1) throw new QueueError('unavailable', 'no other store has answered');
  }

  /** Lets a restored catalog confirm partitions. */
  async #trustPlacements(): Promise<void> {
    if (this.#is_restored) await this.#master.changeMoves(() => ({ moves: { is_reconciled: true } }));
  }

  /** Collects the partitions of the stores that answer, and the errors of the others. */
  async #survey(ids: readonly number[]): Promise<{ inventory: Inventory; heard: number[]; failures: unknown[] }> {
    const inventory = new Inventory();
    const results = await Promise.allSettled(ids.map(async (id) => [id, await this.#list(id)] as const));
    for (const result of results) if (result.status === 'fulfilled') inventory.add(...result.value);
    const failures = results.flatMap((result) => (result.status === 'rejected' ? result.reason : []));
    return { inventory, heard: ids.filter((_, at) => results[at]?.status === 'fulfilled'), failures };
  }

  /** Asks the master of each Paxos group of a store. */
  async #list(store_id: number): Promise<PartitionsResponse[]> {
    const replies: PartitionsResponse[] = [];
    do {
      const queue = { ...blankEntry(''), partitions: [{ store_id, queue_id: replies.length }] };
      replies.push(await this.#connection.callPartition('ListPartitions', { queue, index: 0 }, {}, LIST_OPTIONS));
    } while (replies.length < (replies[0]?.paxos_groups ?? 0));
    return replies;
  }
}
