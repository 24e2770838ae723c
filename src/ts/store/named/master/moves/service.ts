/**
 * This folder moves partitions between stores (docs/internals/moves.md). This file has the RPC methods. The catalog's
 * master runs driver.ts, and the master of a move's source runs upload.ts.
 */

import type {
  CancelMoveRequest,
  CopyRequest,
  CopyStatus,
  CountResponse,
  Init,
  LocateRequest,
  LocateResponse,
  Move,
  MoveReport,
  MovesResponse,
  Placement,
  QueueTarget,
  StartMovesRequest,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../../protocol/queues/errors.js';
import { FIRST_PARTITION_NUMBER } from '../../../../protocol/queues/limits.js';
import { EntryState } from '../../../../protocol/queues/methods.js';
import {
  destinationOf,
  isSameAddress,
  MOVE_BYTES_PER_S,
  placementAt,
  placementOf,
  sourceOf,
  withPlacement,
} from '../../../../protocol/queues/placement.js';
import type { QueueConnection } from '../../../../store_client/queues/connection.js';
import type { QueueContext } from '../../context.js';
import type { RecordReader } from '../../record_reader.js';
import { CATALOG_GROUP } from '../../replicated/catalog/feature.js';
import type { Catalog } from '../../replicated/catalog/state.js';
import type { Partition } from '../../replicated/leases/partition.js';
import { outOfStep } from '../../replicated/moves/arrival.js';
import type { Handlers } from '../../service.js';
import { type CatalogMaster, type MovesDecision, requireQueue } from '../background/catalog_master.js';
import type { Reconciler } from '../background/reconciler.js';
import type { Directory } from '../catalog/directory.js';
import type { StoreShare } from '../catalog/placement.js';
import { admit } from '../change_admission.js';
import { type CopyAddress, callCopy, checkCopy, checkRoom, isRemovedStore, moveStep, STEP_OPTIONS } from './copies.js';
import { MoveDriver } from './driver.js';
import { planMoves } from './plan.js';
import { CopyResolver } from './resolver.js';
import { Upload } from './upload.js';

/** The most unfinished moves of a cluster. */
export const MOVES_MAX = 1_000;
const HOLD_MS_MAX = 60_000;
/** The most partitions that are measured at once. */
const MEASURES_MAX = 32;

/** The methods of moves. */
export type MoveMethod =
  | 'StartMoves'
  | 'CancelMove'
  | 'ListMoves'
  | 'ConfirmStores'
  | 'LocatePartition'
  | 'MoveStep'
  | 'CopyPartition';

/** The part of one replica in moving partitions. */
export class MoveService {
  readonly driver: MoveDriver;
  readonly resolver: CopyResolver;
  readonly handlers: Pick<Handlers, MoveMethod> = {
    StartMoves: (_target, request) => this.#start(request),
    CancelMove: (_target, request) => this.#cancel(request),
    ListMoves: (_target, { hold_ms }) => {
      checkInteger('hold_ms', hold_ms, 0, HOLD_MS_MAX);
      const { switch_count } = this.#master.directory().catalog.moves;
      this.driver.hold(hold_ms);
      return { moves: this.driver.reports(), switch_count };
    },
    ConfirmStores: () => this.#reconciler.confirm().then(() => ({})),
    LocatePartition: ({ queue_uid }, request) => this.#locate(queue_uid, request),
    MoveStep: (target, request) => {
      const thawed = request.command?.step === 'thaw' ? this.#context.find(target) : undefined;
      if (thawed !== undefined) this.#uploads.delete(thawed);
      return moveStep(this.#context, target, request);
    },
    CopyPartition: (target, request) => this.#copy(target, request),
  };
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #master: CatalogMaster;
  readonly #reconciler: Reconciler;
  readonly #reader: RecordReader;
  readonly #uploads = new WeakMap<Partition, Upload>();

  constructor(
    context: QueueContext,
    connection: QueueConnection,
    master: CatalogMaster,
    reconciler: Reconciler,
    reader: RecordReader,
  ) {
    this.#context = context;
    this.#connection = connection;
    this.#master = master;
    this.#reconciler = reconciler;
    this.#reader = reader;
    this.driver = new MoveDriver(context, connection, master);
    this.resolver = new CopyResolver(context, connection);
  }

  async #start(request: StartMovesRequest): Promise<Init<MovesResponse>> {
    const { queue, drained_store, dry_run, change } = request;
    if (request.bytes_per_s !== 0) checkInteger('bytes_per_s', request.bytes_per_s, MOVE_BYTES_PER_S.min);
    const step = { stamp: change, name: `StartMoves ${queue} ${drained_store}` };
    this.#directory();
    if (dry_run) {
      const { moves, left_out } = await this.#prepare(request);
      return { left_out, moves: moves.map((move) => ({ move, phase: 'planned', total_bytes: move.size?.disk_bytes })) };
    }
    const is_repeated = admit(this.#context, CATALOG_GROUP, step).earlier !== undefined;
    // A refusal gets a record too, so that a late copy of the request starts nothing.
    const plan = is_repeated
      ? null
      : await this.#prepare(request).catch((error: unknown) =>
          error instanceof QueueError && !error.retryable ? error : Promise.reject(error),
        );
    await this.#master.changeMoves(({ catalog }) => {
      if (plan instanceof QueueError) throw plan;
      return plan === null || plan.moves.length === 0 ? null : { moves: { put: this.#numbered(catalog, plan.moves) } };
    }, step);
    this.#directory();
    this.driver.sweep();
    const isMeant = ({ move }: MoveReport): boolean =>
      queue === '' ? drained_store === 0 || move?.from_store === drained_store : move?.queue === queue;
    return { moves: this.driver.reports().filter(isMeant), left_out: plan instanceof QueueError ? 0 : plan?.left_out };
  }

  /** Plans and measures the moves of a request, and checks that their targets have room. They have no ids yet. */
  async #prepare(request: StartMovesRequest): Promise<{ moves: Move[]; left_out: number }> {
    let planned = planMoves(this.#directory(), this.#stores(), request);
    if (request.accept_loss && !request.dry_run) {
      await this.#startMissingEmpty(request);
      planned = planMoves(this.#directory(), this.#stores(), request);
    }
    const { catalog } = this.#directory();
    const { cluster_id } = catalog;
    const first_number = nextNumber(catalog);
    const bytes_per_s = request.bytes_per_s || MOVE_BYTES_PER_S.usual;
    const moves = planned
      .slice(0, Math.max(0, MOVES_MAX - catalog.moves.by_id.size))
      .map(({ entry, index, to_store }, at): Move => {
        const { store_id: from_store, queue_id: from_number } = placementOf(entry, index);
        const route = { from_store, from_number, to_store, to_number: first_number + at };
        const start = { id: 0, epoch: 0, phase: 'copying', is_forced: false, size: undefined };
        return { queue: entry.name, queue_uid: entry.queue_uid, index, bytes_per_s, ...route, ...start };
      });
    const stores = moves.flatMap((move) => [sourceOf(move), destinationOf(move)]);
    await this.#connection.levels.check('moves', STEP_OPTIONS, stores);
    const measure = async (move: Move): Promise<void> => {
      const { state, size } = await this.#statusOf({ cluster_id, ...move, ...sourceOf(move) });
      const partition = `partition ${move.index} of queue "${move.queue}"`;
      checkArgument(state !== 'absent', `the data of ${partition} is missing: restore it, or accept its loss`);
      if (state !== 'serving') throw new QueueError('unavailable', `${partition} is ${state}`);
      move.size = size;
    };
    for (let at = 0; at < moves.length; at += MEASURES_MAX)
      await Promise.all(moves.slice(at, at + MEASURES_MAX).map(measure));
    const all = [...catalog.moves.by_id.values(), ...moves].filter(({ phase }) => phase === 'copying');
    for (const [store_id, move] of new Map(moves.map((each) => [each.to_store, each]))) {
      const sizes = all.filter(({ to_store }) => to_store === store_id).map(({ size }) => size);
      await checkRoom(this.#connection, { cluster_id, ...move, ...destinationOf(move) }, sizes);
    }
    return { moves, left_out: planned.length - moves.length };
  }

  /** Gives planned moves their ids and partition numbers. Throws QueueError if another change has overtaken the plan. */
  #numbered(catalog: Catalog, moves: readonly Move[]): Move[] {
    const [first_number, stores] = [nextNumber(catalog), this.#stores()];
    if (first_number + moves.length >= 2 ** 31)
      throw new QueueError('too_many_partitions', 'no partition number is left');
    return moves.map((move, at) => {
      const entry = catalog.get(move.queue);
      const is_in_place =
        entry?.queue_uid === move.queue_uid && isSameAddress(placementOf(entry, move.index), sourceOf(move));
      const is_free =
        catalog.moves.of(move.queue_uid, move.index) === undefined && catalog.moves.by_id.size + at < MOVES_MAX;
      if (!is_in_place || !is_free || !stores.some(({ store_id }) => store_id === move.to_store)) {
        throw new QueueError('queue_in_use', `queue "${move.queue}" or a store changed during the planning: try again`);
      }
      const id = catalog.version + 1 + at;
      return { ...move, id, epoch: id, to_number: first_number + at };
    });
  }

  async #statusOf(copy: CopyAddress): Promise<Pick<CopyStatus, 'state' | 'size'>> {
    if (isRemovedStore(this.#context, copy.store_id)) return { state: 'absent', size: undefined };
    return callCopy(this.#connection, copy);
  }

  async #startMissingEmpty({ queue: name, stores: [store_id = 0] }: StartMovesRequest): Promise<void> {
    const entry = requireQueue(this.#directory(), name, 0);
    const { queue_uid, cluster_id } = entry;
    for (const index of entry.partitions.keys()) {
      const placement = placementOf(entry, index);
      if ((await this.#statusOf({ ...placement, queue_uid, cluster_id })).state !== 'absent') continue;
      const is_removed = isRemovedStore(this.#context, placement.store_id);
      const address = is_removed ? { store_id, queue_id: nextNumber(this.#directory().catalog) } : placement;
      await this.#replace(name, queue_uid, { ...placement, ...address, starts_empty: true });
      this.#context.options.logger.warn({ queue: name, partition: index }, 'starting a lost partition empty');
      await this.#master.change(name, (directory) => ({
        ...requireQueue(directory, name, queue_uid),
        state: EntryState.UPDATING,
      }));
    }
  }

  /** Gives a partition that is not moving a new placement and epoch, if it still has the epoch of `placement`. */
  #replace(name: string, queue_uid: number, placement: Placement): Promise<void> {
    return this.#master.changeMoves((directory) => {
      const [entry, { moves, version }] = [requireQueue(directory, name, queue_uid), directory.catalog];
      if (placementOf(entry, placement.index).epoch !== placement.epoch || moves.of(queue_uid, placement.index))
        return null;
      const queue = { ...withPlacement(entry, { ...placement, epoch: version + 1 }), state: EntryState.UPDATING };
      return { queue, moves: { switches: true } };
    });
  }

  async #cancel({ id, force, change }: CancelMoveRequest): Promise<Init<CountResponse>> {
    this.#directory();
    const decide = ({ catalog }: Directory): MovesDecision => {
      const move = catalog.moves.by_id.get(id);
      if (move === undefined) throw new QueueError('move_not_found', `there is no move ${id}: it may have ended`);
      if (force) return move.is_forced ? null : { moves: { put: [{ ...move, is_forced: true }] } };
      if (move.phase === 'copying') return { moves: { put: [{ ...move, phase: 'cancelling' }] } };
      if (move.phase === 'cancelling') return null;
      throw new QueueError(
        'queue_in_use',
        `move ${id} has switched to store ${move.to_store}: move the queue back instead`,
      );
    };
    await this.#master.changeMoves(decide, { stamp: change, name: `CancelMove ${id}` });
    this.driver.sweep();
    return {};
  }

  async #locate(queue_uid: number, { queue, index, survivor }: LocateRequest): Promise<Init<LocateResponse>> {
    const { catalog } = this.#directory();
    const named = catalog.get(queue);
    // After a restore, the catalog may list a queue under another name.
    const entry =
      named?.queue_uid === queue_uid ? named : catalog.entries().find((each) => each.queue_uid === queue_uid);
    const is_moving = catalog.moves.of(queue_uid, index) !== undefined;
    // The caller deletes the frozen copy of a queue that is not listed.
    if (entry === undefined && (catalog.cluster_id === 0 || !this.#reconciler.is_done))
      throw new QueueError('unavailable', `the restored catalog does not list queue "${queue}" yet`);
    if (entry === undefined || entry.state === EntryState.DELETING) return { is_moving };
    checkInteger('index', index, 0, entry.partitions.length - 1);
    if (survivor === undefined) return { is_moving, placement: placementOf(entry, index) };
    // A partition that has never moved is not lost: an install creates it.
    checkInteger('epoch', survivor.epoch, 1);
    await this.#replace(entry.name, queue_uid, placementAt(survivor, index, survivor.epoch));
    return { is_moving: true };
  }

  async #copy(target: QueueTarget, { move, may_freeze }: CopyRequest): Promise<CopyStatus> {
    checkCopy(this.#context, target);
    checkArgument(
      move?.queue_uid === target.queue_uid && move.from_number === target.queue_id,
      'the move must match the target',
    );
    checkInteger('epoch', move.epoch, 1);
    checkInteger('bytes_per_s', move.bytes_per_s, MOVE_BYTES_PER_S.min);
    const partition = this.#context.find(target);
    let upload = partition && this.#uploads.get(partition);
    if (partition === undefined || move.epoch < (upload?.move.epoch ?? 0)) throw outOfStep();
    if (upload?.move.epoch !== move.epoch)
      upload = new Upload(this.#context, this.#connection, this.#reader, target, move);
    this.#uploads.set(partition, upload);
    let status: CopyStatus | undefined;
    try {
      status = await upload.advance(may_freeze);
      return status;
    } finally {
      if (status?.state !== 'arriving' && this.#uploads.get(partition) === upload) this.#uploads.delete(partition);
    }
  }

  /** The catalog. Throws unless this replica is its master, and it knows the newest placements. */
  #directory(): Directory {
    const directory = this.#master.directory();
    this.#context.checkFeature(CATALOG_GROUP, 'moves');
    if (!directory.catalog.moves.is_restored) return directory;
    throw new QueueError('unavailable', 'the catalog was restored, and has not heard from every store yet');
  }

  #stores(): readonly StoreShare[] {
    const { machine, view } = this.#context.options;
    const { version, stores } = machine.features(CATALOG_GROUP).store_list.list;
    if (version === 0) return view().stores;
    return stores.flatMap(({ id, state, weight }) => (state === 'active' ? { store_id: id, scale: weight } : []));
  }
}

/** A partition number that no store has used, so that each placement has an address of its own. */
function nextNumber({ last_partitions }: Catalog): number {
  return Math.max(FIRST_PARTITION_NUMBER, ...last_partitions.values()) + 1;
}
