import { sleep } from '../../../../common/environment.js';
import { errorMessage } from '../../../../errors.js';
import type { PartitionsResponse, QueueEntry } from '../../../../protocol/messages.js';
import { hasReason, QueueError } from '../../../../protocol/queues/errors.js';
import type { QueueConnection } from '../../../../store_client/queues/connection.js';
import type { QueueContext } from '../../context.js';
import { CATALOG_GROUP } from '../../replicated/catalog/feature.js';
import { blankEntry } from '../catalog/directory.js';
import { Holdings } from '../catalog/reconciliation.js';
import { callCopy } from '../moves/copies.js';
import { BackgroundTasks } from './background.js';
import { type CatalogMaster, requireQueue } from './catalog_master.js';

const LIST_OPTIONS = { timeout_ms: 5_000 };
/** A restored catalog that knows no other store waits this long for one that was added after its backup. */
const DISCOVERY_MS = 5_000;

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

  /** A sentence for the cluster's status while the catalog may disagree with a store, and otherwise ''. */
  problem(): string {
    const stores = this.#storesToCompare();
    // A store of 0.3.0 cannot be compared, and a single store almost always agrees with its own catalog.
    if (stores.length === 0 || hasReason(this.#failure, 'upgrade_required')) return '';
    if (stores.length === 1 && this.#failure === undefined) return '';
    const cause = this.#failure === undefined ? '' : `: ${errorMessage(this.#failure)}`;
    return `The catalog has not been reconciled with the stores since a restore${cause}.`;
  }

  sweep(): void {
    const stores = this.#storesToCompare();
    if (stores.length === 0) return;
    this.#tasks.start('stores', async () => {
      await this.#reconcile(stores).catch(async (error: unknown) => {
        this.#failure = error;
        // A cluster with a store of release 0.3.0 has moved no partition.
        if (hasReason(error, 'upgrade_required')) await this.#trustPlacements(stores);
        throw error;
      });
      this.#failure = undefined;
      this.#agreed = JSON.stringify(stores);
    });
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
    const [known, last_uid] = [new Set(uids()), catalog().last_queue_uid];
    const holdings = new Holdings();
    for (const { id } of stores) holdings.add(id, await this.#list(id));
    await this.#followMoves(holdings);
    // A queue that was created or deleted during the listing is not lost.
    const last_new_uid = catalog().last_queue_uid;
    const lost = [...holdings.held].filter(([uid]) => !known.has(uid) && (uid <= last_uid || uid > last_new_uid));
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
      const name = holdings.nameFor(this.#master.directory(), queue, is_catalog_older);
      await this.#master.change(name, (directory) => {
        const is_free = holdings.nameFor(directory, queue, is_catalog_older) === name;
        if (!is_free || uids().includes(queue.queue_uid))
          throw new QueueError('unavailable', 'the catalog has changed');
        return holdings.adopt(directory, name, queue, is_catalog_older);
      });
      logger.warn({ queue: queue.name, name }, 'listing a queue that the catalog lacked after a restore');
    }
    const isDead = (entry: QueueEntry): boolean => holdings.revive(entry) !== entry;
    for (const { name, queue_uid } of catalog().entries().filter(isDead)) {
      await this.#master.change(name, (directory) => holdings.revive(requireQueue(directory, name, queue_uid)));
      logger.warn({ queue: name }, 'replaced the deleted partitions of a restored queue by empty ones');
    }
    await this.#trustPlacements(stores);
    if (refusal !== undefined) throw refusal;
  }

  /** Adopts the placements that are newer than the catalog's, and stops the copies that they have replaced. */
  async #followMoves(holdings: Holdings): Promise<void> {
    for (const listed of this.#master.directory().catalog.entries()) {
      const { name, queue_uid, cluster_id } = listed;
      if (holdings.follow(listed) !== listed) {
        await this.#master.changeMoves(({ catalog }) => {
          const entry = catalog.get(name);
          return entry === undefined ? null : { queue: holdings.follow(entry), moves: { switches: true } };
        });
        this.#context.options.logger.warn(
          { queue: name },
          'listing the moves of a queue that the catalog lacked after a restore',
        );
      }
      for (const { address } of holdings.outdated(holdings.follow(listed))) {
        await callCopy(this.#connection, { queue_uid, cluster_id, ...address }, { step: 'suspend' });
      }
    }
  }

  /** Lets a restored catalog confirm partitions, provided that these are all the stores. */
  async #trustPlacements(stores: readonly StoreAge[]): Promise<void> {
    const { view, environment } = this.#context.options;
    if (!this.#master.directory().catalog.moves.is_restored) return;
    if (stores.length === 1) await sleep(environment, DISCOVERY_MS);
    const unheard = view().stores.find(({ store_id }) => stores.every(({ id }) => id !== store_id));
    if (unheard !== undefined)
      throw new QueueError('unavailable', `store ${unheard.store_id} is newer than the catalog`);
    await this.#master.changeMoves(() => ({ moves: { is_reconciled: true } }));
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
