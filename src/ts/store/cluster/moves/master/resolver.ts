/** Settles the copies that no move is driving: those that a restore, a forced end or a late request has left behind. */

import { PhxError } from '../../../../errors.js';
import type { LocalPlacement, LocateResponse, Move, QueueEntry } from '../../../../protocol/messages.js';
import type { ArgumentsOf } from '../../../../protocol/queues/methods.js';
import { isSameAddress, placementAt } from '../../../../protocol/queues/placement.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import type { QueueContext } from '../../../host/context.js';
import { BackgroundTasks } from '../../../host/upkeep/background.js';
import type { MoveStep } from '../state/apply.js';
import type { CopyId } from '../state/placements.js';
import { callCopy, isRemovedStore, STEP_OPTIONS } from './copies.js';

/** Asks the catalog about each copy that does not serve, in the Paxos groups that this replica leads. */
export class CopyResolver {
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #tasks: BackgroundTasks;

  constructor(context: QueueContext, connection: QueueConnection) {
    this.#context = context;
    this.#connection = connection;
    this.#tasks = new BackgroundTasks(context, 'cannot confirm a partition with the catalog; will retry');
  }

  sweep(paxos_group: number): void {
    const { placements } = this.#context.state(paxos_group);
    const suspended = [...placements.values()].filter((each) => each.frozen_for !== 0 || each.is_unconfirmed);
    const work = [
      ...placements.arrivals().map(
        ({ id, move }) =>
          () =>
            this.#resolveArrival(id, move),
      ),
      ...suspended.map((placement) => () => this.#resolveSuspended({ ...placement })),
    ];
    if (work.length === 0) return;
    this.#tasks.start(paxos_group, async () => {
      const failures: unknown[] = [];
      // One copy that waits for a store must not keep the others from serving.
      for (const resolve of work)
        if (this.#context.leads(paxos_group)) await resolve().catch((error: unknown) => failures.push(error));
      if (failures.length > 0) throw failures.find((error) => !(error instanceof PhxError)) ?? failures[0];
    });
  }

  async #resolveArrival(id: CopyId, { queue, index, epoch }: Move): Promise<void> {
    const { placement, is_moving } = await this.#locate(id, { queue, index });
    if (is_moving) return;
    if (placement?.epoch === epoch) await this.#apply(id, { step: 'activate', epoch });
    await this.#apply(id, { step: 'discard', epoch });
  }

  /** `own` was read before the question, so the answer covers the move for which it is frozen. */
  async #resolveSuspended(own: LocalPlacement): Promise<void> {
    const partition = this.#context.find(own);
    if (partition === undefined) return;
    const [{ name: queue, queue_uid, cluster_id }, { index }] = [partition.queue, partition];
    const { placement, is_moving, queue: current } = await this.#locate(own, { queue, index });
    if (is_moving) return;
    if (placement === undefined) {
      // The reconciler lists a restored queue again.
      if (!own.is_unconfirmed) await this.#context.apply(own, 'close', true);
      return;
    }
    const here = { store_id: this.#context.options.view().store_id ?? 0, queue_id: own.queue_id };
    if (isSameAddress(placement, here)) {
      // A restored copy must not serve with its old settings, such as a `retention_ms` that has been lifted since.
      if (own.is_unconfirmed && current !== undefined && current.version > partition.queue.version)
        await this.#context.apply(own, 'install', { queue: current, index });
      await this.#confirm(own, placement.epoch);
      if (own.frozen_for !== 0) await this.#apply(own, { step: 'thaw', epoch: own.frozen_for });
      return;
    }
    const is_removed = isRemovedStore(this.#context, placement.store_id);
    const state = is_removed
      ? 'absent'
      : (await callCopy(this.#connection, { ...placement, queue_uid, cluster_id })).state;
    const { logger } = this.#context.options;
    const fields = { queue, partition: index, newer_store: placement.store_id };
    if (state === 'serving') {
      await this.#apply(own, { step: 'drop', moved_to: placement });
      logger.warn({ ...fields, messages: partition.messages.count }, 'dropped an outdated copy of a partition');
    }
    if (state !== 'absent' || placement.starts_empty) return;
    await this.#locate(own, { queue, index, survivor: placementAt(here, index, placement.epoch) });
    logger.warn(fields, 'the newest copy of a partition is lost: offering an older one');
  }

  /** Lets a copy serve, after the catalog has paused the groups that a paused restore asks for. */
  async #confirm(own: LocalPlacement, epoch: number): Promise<void> {
    const installed = this.#context.find(own)?.queue;
    if (installed !== undefined && own.pause_groups.length > 0) await this.#pauseGroups(own, installed);
    await this.#apply(own, { step: 'confirm', epoch });
  }

  /** The catalog says which groups push, because one may have begun to push, or been resumed, after the backup. */
  async #pauseGroups({ queue_uid, pause_groups }: LocalPlacement, { name: queue, groups }: QueueEntry): Promise<void> {
    const { queue: current } = await this.#connection.callCatalog(
      'GetQueue',
      { name: queue, include_creating: true },
      STEP_OPTIONS,
    );
    for (const { group_id, name, push, paused } of current?.groups ?? []) {
      const is_listed = pause_groups.includes(group_id);
      // The catalog's pause may not have reached this copy yet.
      const is_paused = paused && groups.some((group) => group.group_id === group_id && group.paused);
      if (is_paused || !(push || is_listed)) continue;
      if (!paused && !is_listed)
        this.#context.options.logger.warn({ queue, group: name }, 'pausing a group that paused.json does not list');
      const request = { queue, group: { name, paused: true } };
      await this.#connection.callCatalog('PauseGroup', request, STEP_OPTIONS, { queue_uid, group_id });
    }
  }

  #locate({ queue_uid }: CopyId, request: ArgumentsOf<'LocatePartition'>): Promise<LocateResponse> {
    return this.#connection.callCatalog('LocatePartition', request, STEP_OPTIONS, { queue_uid });
  }

  async #apply(id: CopyId, step: MoveStep): Promise<void> {
    await this.#context.apply(id, 'move', step);
  }
}
